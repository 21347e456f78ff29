// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// goodbyeTimeout bounds what a goodbye adds to a shutdown.
const goodbyeTimeout = time.Second

// departed has the members that have shut down gracefully, and have not come back.
// An observer stays in the configuration for an hour after that, or for good, and
// its silence is no fault.
type departed struct {
	incarnationOf func(id string) uint64 // by the last handshake

	mu   sync.Mutex // guards byID
	byID map[string]departure
}

type departure struct {
	at          time.Time // when this member has learned of it first hand; zero if from a leader
	incarnation uint64
}

func newDeparted(p *peers) *departed {
	return &departed{
		incarnationOf: func(id string) uint64 { return p.lastHandshake(id).Incarnation },
		byID:          map[string]departure{},
	}
}

func (d *departed) add(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addLocked(id, time.Now())
}

func (d *departed) addLocked(id string, at time.Time) {
	d.byID[id] = departure{at, d.incarnationOf(id)}
}

func (d *departed) has(id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.byID[id]
	return ok
}

func (d *departed) list() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.byID))
}

// observe takes a leader's poll of the members. An answer may be older than a
// goodbye, and a member may come back and crash between two polls.
func (d *departed) observe(members []string, answers map[string]serverStats) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.byID, func(id string, left departure) bool {
		s, answered := answers[id]
		runs := answered && !s.stopping && s.received.Add(-s.roundTrip).After(left.at)
		return runs || d.incarnationOf(id) != left.incarnation || !slices.Contains(members, id)
	})
	for id, s := range answers {
		if s.stopping {
			d.addLocked(id, s.received)
		}
	}
}

// follow takes the leader's list. A goodbye that has just arrived may be missing
// from it.
func (d *departed) follow(ids []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.byID, func(_ string, left departure) bool { return time.Since(left.at) > 2*pollEvery })
	for _, id := range ids {
		if _, known := d.byID[id]; !known {
			d.addLocked(id, time.Time{})
		}
	}
}

// sayGoodbye tells the voters that this observer shuts down. The leader alone would
// not do, because it may be the next to shut down. A voter says nothing: the
// ensemble misses it whatever the reason.
func (h *health) sayGoodbye(ctx context.Context) {
	n := h.node
	if n.leader() == "" || n.isVoter(n.cfg.ID) || !n.isServer(n.cfg.ID) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, id := range n.voters() {
		all.Go(func() { h.peers.call(ctx, id, kindGoodbye, nil) }) // if it fails, this member counts as unreachable
	}
	all.Wait()
}

func (h *health) handleGoodbye(id string) []byte {
	if h.node.isServer(id) {
		h.departed.add(id)
	}
	return response(nil, nil)
}
