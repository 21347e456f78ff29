// SPDX-License-Identifier: Apache-2.0

// Package cas changes the data of a znode by compare-and-set. [Change] runs the
// loop, a [Ticket] makes competing writers take turns, and a [Combiner] merges
// concurrent changes into one write. [Retry] runs the loop for a change of
// several znodes. The package also has the conditional reads and writes that
// other recipes build their transactions from.
//
// Of the packages in recipes/internal, it may import only call, contend and
// fault.
package cas
