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
//   - Partition, Isolate, Cut, Stall and Hold stall traffic: data is held back
//     until the fault ends. A dial blocks until neither direction is stalled,
//     or until its context is done.
//   - Slow delays data, in addition to the network's normal latency.
//   - Drop loses data silently. Once a connection has lost data, nothing more
//     arrives in that direction. The writer notices only when the connection's
//     1 MiB buffer is full.
//   - Reset and Crash break connections, so that both ends get ECONNRESET.
//
// [Network.Heal] ends the injected faults, with three exceptions: a
// [Network.Hold] stays in effect, crashed hosts stay down, and broken
// connections stay broken. Heal also keeps the delay set by [Network.Latency],
// because that delay is part of the healthy network.
//
// A fault that stalls traffic applies to a host's name. If the host crashes and
// you create a new host with the same name, the new host's traffic is therefore
// stalled too. Only [Network.Hold] stalls the connections from a host to
// itself.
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
