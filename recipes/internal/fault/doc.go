// SPDX-License-Identifier: Apache-2.0

// Package fault defines, builds and classifies the errors of the recipes, and turns
// the panics of users' functions into errors.
package fault
