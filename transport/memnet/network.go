// SPDX-License-Identifier: Apache-2.0

package memnet

import (
	"encoding/binary"
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"time"
)

// link is one direction between two hosts.
type link struct{ from, to string }

// Network is a simulated network, which consists of hosts and of the faults
// between them. Create one with [New]. Its methods are safe for concurrent use,
// and never block.
type Network struct {
	seed uint64

	// mu guards the fields below, as well as all hosts and their connections.
	// It is never held while waiting.
	mu sync.Mutex

	hosts     map[string]*Host
	dials     map[link]uint64 // the number of random sources created for each link
	changed   signal          // broadcast when a fault begins or ends
	heals     int             // the number of calls to Heal
	group     map[string]int  // each host's group in the partition, or 0 if unlisted; nil without a partition
	isolated  map[string]bool
	held      map[string]bool
	cut       map[link]bool
	slow      map[link]time.Duration
	bandwidth map[link]int // bytes per second
	min, max  time.Duration
	drop      float64
}

// New returns a network that has no hosts and no faults. The seed determines
// the network's random delays and losses.
func New(seed uint64) *Network {
	return &Network{
		seed:      seed,
		hosts:     map[string]*Host{},
		dials:     map[link]uint64{},
		isolated:  map[string]bool{},
		held:      map[string]bool{},
		cut:       map[link]bool{},
		slow:      map[link]time.Duration{},
		bandwidth: map[link]int{},
	}
}

// Host returns the host with the given name, which is also the host's address.
// It creates a new host if none has that name, or if the previous host with
// that name was closed or has crashed.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[name]
	if h == nil {
		h = newHost(n, name)
		n.hosts[name] = h
	}
	return h
}

// newRandLocked returns the random source of the next connection on l.
func (n *Network) newRandLocked(l link) *rand.Rand {
	n.dials[l]++
	h := fnv.New64a()
	h.Write([]byte(l.from + "\x00" + l.to + "\x00"))
	h.Write(binary.BigEndian.AppendUint64(nil, n.dials[l]))
	return rand.New(rand.NewPCG(n.seed, h.Sum64()))
}

// signal wakes all goroutines that wait for it. The zero value is ready to use.
type signal struct{ c chan struct{} }

// wait returns a channel that is closed by the next call to broadcast.
func (s *signal) wait() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) broadcast() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}
