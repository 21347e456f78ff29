// SPDX-License-Identifier: Apache-2.0

// Package apitest tests the queue through the public API of package recipes.
// Package recipetest has the helpers and flags that it shares with the tests of
// the other recipes.
package apitest
