// SPDX-License-Identifier: Apache-2.0

// Package apitest tests the recipes through their public API. The queue has a
// suite of its own, in recipes/internal/queue/apitest, and package recipetest
// has the helpers and flags of both suites.
//
// The all_* files check one property of every recipe, including the queue. The
// cookbook files compile and run the code that the guides show.
package apitest
