// SPDX-License-Identifier: Apache-2.0

// Package jsonmerge merges the JSON of a recipes.Value with its default, and
// with the fields that only other versions of the program know. It neither
// reads nor writes znodes.
//
// Of the packages in recipes/internal, it may import only fault and payload.
package jsonmerge
