// SPDX-License-Identifier: Apache-2.0

package memnet

import (
	"math/rand/v2"
	"time"
)

// fault calls change with the network's mutex held, and then wakes all blocked
// dials, reads and writes, so that they see the new faults.
func (n *Network) fault(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	n.changed.broadcast()
}

// Partition splits the network into groups of hosts, and stalls all traffic
// between different groups. The hosts that are not listed form one additional
// group. Each call replaces the previous partition, and a call without
// arguments ends it.
func (n *Network) Partition(groups ...[]string) {
	n.fault(func() {
		n.group = nil
		if len(groups) > 0 {
			n.group = map[string]int{}
		}
		for i, g := range groups {
			for _, name := range g {
				n.group[name] = i + 1
			}
		}
	})
}

// Isolate stalls all traffic between the named host and every other host.
func (n *Network) Isolate(name string) { n.fault(func() { n.isolated[name] = true }) }

// Cut stalls the traffic in one direction, from the first host to the second.
// Existing connections still carry data in the opposite direction, but new
// dials block, because a dial needs both directions.
func (n *Network) Cut(from, to string) { n.fault(func() { n.cut[link{from, to}] = true }) }

// Stall stalls the traffic between two hosts in both directions.
func (n *Network) Stall(a, b string) {
	n.fault(func() { n.cut[link{a, b}], n.cut[link{b, a}] = true, true })
}

// Hold stalls everything that a host sends and receives, as if the host were
// paused, until [Network.Release] is called. [Network.Heal] does not end a
// hold.
func (n *Network) Hold(name string) { n.fault(func() { n.held[name] = true }) }

// Release ends a [Network.Hold], and delivers the data that was held back. It
// does nothing if the host is not held.
func (n *Network) Release(name string) { n.fault(func() { delete(n.held, name) }) }

// Latency delays each chunk of data on every link by a random time between min
// and max. If max is not greater than min, the delay is exactly min, and zero
// means no delay. The setting replaces the previous latency, and applies to
// data that is sent from now on. Latency is not a fault, so [Network.Heal] does
// not reset it.
func (n *Network) Latency(min, max time.Duration) {
	n.fault(func() { n.min, n.max = min, max })
}

// Slow delays the traffic between two hosts by d in both directions, in
// addition to the network's latency. The setting replaces the link's previous
// delay, and applies to data that is sent from now on. Zero removes the delay.
func (n *Network) Slow(a, b string, d time.Duration) {
	n.fault(func() { n.slow[link{a, b}], n.slow[link{b, a}] = d, d })
}

// Narrow limits the bandwidth between two hosts to rate bytes per second in
// each direction, for data that is sent from now on. The limit applies to each
// connection separately. Zero or less means no limit. Like latency, a bandwidth
// limit is not a fault, so [Network.Heal] does not reset it.
func (n *Network) Narrow(a, b string, rate int) {
	n.fault(func() { n.bandwidth[link{a, b}], n.bandwidth[link{b, a}] = rate, rate })
}

// Drop makes the network lose each chunk of data and each dial with the given
// probability, from 0 (none) to 1 (all).
//
// Lost data is not retransmitted. Once a connection has lost some data, nothing
// more arrives in that direction until the connection is reset. The reader does
// not even get io.EOF when the writer closes its end. [Network.Heal] resets
// every connection that has lost data.
//
// A dial that is lost blocks until its context is done or Heal is called.
func (n *Network) Drop(rate float64) { n.fault(func() { n.drop = rate }) }

// Reset breaks every existing connection between two hosts. Both ends get
// ECONNRESET, and the data in flight is lost. The hosts can still dial new
// connections.
func (n *Network) Reset(a, b string) {
	n.fault(func() {
		for _, l := range [...]link{{a, b}, {b, a}} {
			if h := n.hosts[l.from]; h != nil {
				for cn := range h.connections {
					if cn.out.to == l.to {
						cn.resetLocked()
					}
				}
			}
		}
	})
}

// Crash stops a host as if its process had been killed. Both ends of its
// connections get ECONNRESET, and its Accept and Dial methods return
// net.ErrClosed. Other hosts cannot dial that name until [Network.Host] creates
// a new host for it. Crash does nothing if there is no such host.
func (n *Network) Crash(name string) {
	n.fault(func() {
		if h := n.hosts[name]; h != nil {
			h.endLocked((*connection).resetLocked)
		}
	})
}

// Heal ends all partitions, isolations, cuts, stalls, slow links and data loss.
// Stalled data is delivered, blocked dials resume, and connections that have
// lost data are reset.
//
// Heal keeps the settings of [Network.Latency] and [Network.Narrow], which
// describe the healthy network. It also keeps a [Network.Hold], which only
// [Network.Release] ends.
func (n *Network) Heal() {
	n.fault(func() {
		n.heals++
		n.group, n.drop = nil, 0
		clear(n.isolated)
		clear(n.cut)
		clear(n.slow)
		for _, h := range n.hosts {
			for cn := range h.connections {
				if cn.in.lost || cn.out.lost {
					cn.resetLocked()
				}
			}
		}
	})
}

// stalledLocked reports whether the traffic from the first host to the second
// is stalled.
func (n *Network) stalledLocked(from, to string) bool {
	if n.held[from] || n.held[to] {
		return true
	}
	if from == to {
		return false
	}
	return n.cut[link{from, to}] || n.isolated[from] || n.isolated[to] || n.group[from] != n.group[to]
}

// delayLocked picks the delay for one chunk on the link l.
func (n *Network) delayLocked(l link, rng *rand.Rand) time.Duration {
	d := n.min + n.slow[l]
	if n.max > n.min {
		d += time.Duration(rng.Int64N(int64(n.max-n.min) + 1))
	}
	return d
}

// losesLocked decides at random whether a chunk or a dial is lost.
func (n *Network) losesLocked(rng *rand.Rand) bool { return n.drop > 0 && rng.Float64() < n.drop }
