// SPDX-License-Identifier: Apache-2.0

// Package clock measures deadlines in the ensemble's time, which can differ
// from the local clock and can jump forward. It provides an [Alarm] for such a
// deadline, the start of a delay that is stored in the tree, and the TTL of a
// znode that must outlast a deadline. It also recognizes the times that the
// damaged clock of an earlier release has stored.
//
// It may import no other package in recipes/internal.
package clock
