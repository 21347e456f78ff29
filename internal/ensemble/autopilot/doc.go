// SPDX-License-Identifier: Apache-2.0

// Package autopilot decides which members of an ensemble should be voters, and
// which members have slow network links.
//
// The package has no clock and no goroutines. The leader describes each member
// as a [Server], asks for one [Action], carries it out, and then asks again.
// Three functions return actions:
//
//   - [Plan] replaces failed voters and spreads the voters over zones.
//   - [Depart] hands over the vote of a member that is shutting down.
//   - [Follow] makes the ensemble match the list of peers that its members were
//     started with.
//
// Invariant: after any Action, the voters that work still form a quorum.
package autopilot
