// SPDX-License-Identifier: Apache-2.0

// Package memnet simulates a network in memory, for tests. A test can inject
// the faults that real TCP connections suffer: delays, stalls, partitions,
// resets, refused connections and silent data loss. As with TCP, bytes are
// never reordered, duplicated or corrupted.
//
// A [Network] contains named hosts, and has the methods that inject faults.
// Each [Host] implements zk.Transport:
//
//	n := memnet.New(seed)
//	a, err := zk.Open(ctx, zk.Config{ID: "a", Transport: n.Host("a"), ...})
//	b, err := zk.Open(ctx, zk.Config{ID: "b", Transport: n.Host("b"), ...})
//	n.Partition([]string{"a"}, []string{"b"})
//	n.Heal()
//
// # Using testing/synctest
//
// The package starts no goroutines, and blocks only on channels and timers. It
// therefore works in a testing/synctest bubble, where its delays take no real
// time. Create the Network inside the bubble. Closing every host is enough to
// let the bubble end, even if faults are still in effect. Outside a bubble, the
// package runs in real time.
//
// # How connections behave
//
// Each direction of a connection buffers up to 1 MiB of unread data, and Write
// blocks when that buffer is full. Data travels in chunks, and each chunk is
// delayed or lost as a whole. A chunk is the data of one Write, or as much of
// it as fits into the buffer. On a link whose bandwidth is limited by
// [Network.Narrow], a chunk has at most 4 KiB. Chunks never overtake each
// other. Dialing takes no time, however slow the link is.
//
// When one end of a connection is closed, the other end reads the remaining
// data and then gets io.EOF. The close travels like data, so it is subject to
// the same delays and stalls. Once the close has arrived, writes at the other
// end fail with ECONNRESET. A reset, by contrast, arrives immediately whatever
// the state of the link, and discards the data in flight.
//
// # Faults
//
// The methods of Network inject four kinds of fault:
//
//   - Stalled (Partition, Isolate, Cut, Stall, Hold): data is held back, and is
//     delivered when the fault ends. A dial blocks while either direction is
//     stalled, or until its context is done.
//   - Slow (Slow): data is delayed in addition to the network's normal latency.
//   - Silent (Drop): after a chunk has been lost, nothing more arrives in that
//     direction. The writer notices only when the 1 MiB buffer is full.
//   - Broken (Reset, Crash): both ends of a connection get ECONNRESET.
//
// [Network.Heal] ends all faults except those injected with [Network.Hold], but
// does not bring back crashed hosts or broken connections. It keeps the setting
// of [Network.Latency], which describes the healthy network and is not a fault.
//
// Stalls are attached to host names. A stall therefore remains in effect after
// its host has crashed, and also applies to the next host with that name. Only
// [Network.Hold] stalls the connections from a host to itself.
//
// # Randomness
//
// All random choices are derived from the seed that is passed to [New]. Each
// connection has its own random source, which also depends on the names of its
// two hosts, and on how many connections were dialed between them before. The
// delays and losses of one connection therefore do not depend on the traffic of
// other connections. The seed does not control the order in which goroutines
// run.
package memnet
