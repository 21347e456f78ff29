// SPDX-License-Identifier: Apache-2.0

// Package mixed tests ensembles of today's members and those of an earlier release,
// under faults that last, and each one's Go client with the other's members. It links
// both into one program, in simulated time. It also gives both state machines the same
// random transactions, and compares their digests, results and events.
package mixed
