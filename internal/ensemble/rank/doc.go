// SPDX-License-Identifier: Apache-2.0

// Package rank decides which voter should be the leader (D36). Its functions
// are pure: the caller probes the voters, collects the results in a [View], and
// acts on the decision.
//
// Each voter computes its own rank with [View.Rank], and sends it to the others
// in a [Report]. The leader uses [View.Successor] to decide whether to step
// down, and the other voters use [View.Vetoes] to decide whether to object to a
// leader.
package rank
