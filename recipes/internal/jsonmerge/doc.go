// SPDX-License-Identifier: Apache-2.0

// Package jsonmerge merges the JSON of a shared value with its default, and with the
// fields that only other versions of the program know.
package jsonmerge
