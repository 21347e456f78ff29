// SPDX-License-Identifier: Apache-2.0

// Package fault defines, builds and classifies the errors of the recipes. It
// also turns the panics of users' functions into errors, and keeps the warnings
// about a programming [Mistake] from being repeated.
//
// It may import no other package in recipes/internal.
package fault
