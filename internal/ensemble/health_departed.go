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
// its silence is no fault. The zero value is ready to use.
type departed struct {
	mu    sync.Mutex           // guards since
	since map[string]time.Time // when this member has learned of it first hand; zero if from a leader
}

func (d *departed) add(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addLocked(id, time.Now())
}

func (d *departed) addLocked(id string, at time.Time) {
	if d.since == nil {
		d.since = map[string]time.Time{}
	}
	d.since[id] = at
}

func (d *departed) has(id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.since[id]
	return ok
}

func (d *departed) list() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.since))
}

// observe takes a leader's poll of the members. An answer may be older than a
// goodbye.
func (d *departed) observe(members []string, answers map[string]serverStats) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.since, func(id string, at time.Time) bool {
		s, answered := answers[id]
		return !slices.Contains(members, id) || answered && !s.stopping && s.received.Add(-s.roundTrip).After(at)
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
	maps.DeleteFunc(d.since, func(_ string, at time.Time) bool { return time.Since(at) > 2*pollEvery })
	for _, id := range ids {
		if _, known := d.since[id]; !known {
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
