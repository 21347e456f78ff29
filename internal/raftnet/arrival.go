// SPDX-License-Identifier: Apache-2.0

package raftnet

import "time"

// Arrival describes how much of a request has been received, for a request that
// needs more than one read. Only the receiver can measure this progress,
// because the network's buffers hide it from the sender.
type Arrival struct {
	Began, Last time.Time // when the first and the latest bytes arrived
	Bytes       int
}

// arrivals holds the latest Arrival from one member for each kind of call.
type arrivals map[byte]Arrival

// Arrival returns the progress of the request of the given kind from the given
// member. If there have been several such requests, it describes the one that
// received bytes most recently. The result is zero once that member has no
// connection to this member left.
func (n *Net) Arrival(from string, kind byte) Arrival {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.arrivals[from][kind]
}

func (n *Net) noteArrival(from string, kind byte, a Arrival) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.arrivals[from] == nil {
		n.arrivals[from] = arrivals{}
	}
	n.arrivals[from][kind] = a
}
