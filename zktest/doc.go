// SPDX-License-Identifier: Apache-2.0

// Package zktest runs a whole ensemble inside a test, so that you can test how
// your code behaves during failures. The members run in the test's process,
// with a network and disks that are simulated in memory. A [Cluster] gives
// access to the members, and injects faults such as crashes, partitions and
// slow disks. The simulated disks keep their data when a member crashes.
//
//	c, err := zktest.Open(ctx, 3, zktest.Config{})
//	defer c.Close()
//	s, err := c.Member(0).Session(ctx)
//
// Run the ensemble inside a testing/synctest bubble, which [Run] sets up for
// you. In a bubble, a session expiry or an election takes almost no real time,
// and a leaked goroutine fails the test automatically. However, the bubble's
// simulated clock stops advancing if the test uses a real network socket. If
// your code needs real sockets, create the ensemble with [Open], outside a
// bubble.
//
// If you implement zk.Transport or zk.Storage yourself, check your
// implementation with [TestTransport] or [TestStorage].
package zktest
