// SPDX-License-Identifier: Apache-2.0

package state

// Invariants reports which invariant of a state is violated, for tests outside
// this package.
var Invariants = invariants
