// SPDX-License-Identifier: Apache-2.0

// Package zktest opens a whole ensemble inside a test: members in this process,
// a network in memory, disks in memory that survive a crash, and faults of
// every kind.
//
//	c, err := zktest.Open(ctx, 3, zktest.Config{})
//	defer c.Close()
//	s, err := c.Member(0).Session(ctx)
//
// Use it inside a testing/synctest bubble. An expiry or an election takes
// almost no real time there, and a goroutine that is left behind fails the test
// by itself. But one real socket stops a bubble's clock, so for code that has one,
// call [Open] outside a bubble.
package zktest
