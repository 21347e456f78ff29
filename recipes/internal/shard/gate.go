// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
)

// mapping is what an instance knows about the shards of keys.
type mapping struct {
	now    *List     // nil if no key may be served
	next   *List     // if not nil, the keys that it maps to another shard may not be served
	keys   keyRecord // the record that says so
	record zk.Zxid   // its Mzxid
}

// of returns key's shard, and whether the key may be served.
func (m mapping) of(key string) (item string, ok bool) {
	if m.now == nil {
		return "", false
	}
	item = m.now.Of(key)
	return item, m.next == nil || m.next.Of(key) == item
}

// gate admits the calls of Do. When a list is announced, it stops the shards that
// have served hashed keys. It knows when they have been saved, and when the last
// call for a key that is moving to another shard has returned.
type gate struct {
	patience time.Duration // how long such a call may go on before it is canceled
	progress func()        // called when such a shard or call has ended

	mu        sync.Mutex // guards the fields below
	mapping   mapping
	asOf      zk.Zxid // mapping was current at this zxid
	calls     map[*Pass]struct{}
	keepers   map[*Keeper]struct{}
	announced zk.Zxid // the Mzxid of the last keyRecord that has announced another list
}

// Pass admits one call of Do.
type Pass struct {
	Key  string
	Item string // the key's shard

	gate    *gate
	asOf    zk.Zxid
	cancel  context.CancelCauseFunc
	overdue *time.Timer // set once the key has begun to move; guarded by gate.mu
}

var errKeyMoved = errors.New("recipes: the key belongs to another item now")

// enter returns nil if the key may not be served.
func (g *gate) enter(key string, cancel context.CancelCauseFunc) *Pass {
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		m := g.mapping
		g.mu.Unlock()
		item, ok := m.of(key) // takes long with many shards
		g.mu.Lock()
		if m != g.mapping {
			continue
		}
		if !ok {
			return nil
		}
		p := &Pass{Key: key, Item: item, gate: g, asOf: g.asOf, cancel: cancel}
		g.calls[p] = struct{}{}
		return p
	}
}

// Covers reports whether the call may use k's lock. The elected instance does not
// wait for the holders of locks that were created after it looked, so they must
// know the list that was stored at that time.
func (p *Pass) Covers(k *Keeper) bool { return k.lock <= p.asOf }

// Return ends the call.
func (p *Pass) Return() {
	g := p.gate
	g.mu.Lock()
	delete(g.calls, p)
	g.mu.Unlock()
	if p.overdue != nil {
		p.overdue.Stop()
		g.progress()
	}
}

// Keeper stands for a shard that may keep the state of keys, from its load to its
// save.
type Keeper struct {
	gate   *gate
	lock   zk.Zxid
	stop   func()
	hashed bool // it has served a hashed key; guarded by gate.mu
}

// NewKeeper returns the Keeper of a shard that has the given lock. If a list is
// announced after the shard has served a hashed key, the instance calls stop,
// which must not block, and acknowledges the list only after Saved was called.
func (in *Instance) NewKeeper(lock zk.Token, stop func()) *Keeper {
	k := &Keeper{gate: &in.gate, lock: zk.Zxid(lock), stop: stop}
	k.gate.mu.Lock()
	defer k.gate.mu.Unlock()
	k.gate.keepers[k] = struct{}{}
	return k
}

// Saved records that the shard keeps no state any more.
func (k *Keeper) Saved() {
	k.gate.mu.Lock()
	delete(k.gate.keepers, k)
	outdated := k.outdatedLocked()
	k.gate.mu.Unlock()
	if outdated {
		k.gate.progress()
	}
}

func (k *Keeper) outdatedLocked() bool { return k.hashed && k.lock < k.gate.announced }

// Keep reports whether k may serve the call's key. If not, the shard has to
// restart first. A shard may always serve its own name. It may begin to serve
// hashed keys only under a lock that is younger than the last announcement, and
// thus younger than every lock under which such a key was served elsewhere.
func (p *Pass) Keep(k *Keeper) bool {
	if p.Key == p.Item {
		return true
	}
	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()
	k.hashed = k.hashed || k.lock > p.gate.announced
	return k.hashed
}

// set records that m was the mapping at the given zxid.
func (g *gate) set(m mapping, asOf zk.Zxid) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asOf = asOf
	if m == g.mapping {
		return
	}
	// A record that was lost or damaged is restored by announcing the same list.
	k, last := m.keys, g.mapping.keys
	if k.next != 0 && k.next != cmp.Or(k.list, last.next, last.list) {
		g.announced = m.record
		for keeper := range g.keepers {
			if keeper.outdatedLocked() {
				keeper.stop()
			}
		}
	}
	g.mapping = m
	for p := range g.calls {
		if item, ok := m.of(p.Key); p.overdue == nil && (!ok || item != p.Item) {
			p.overdue = time.AfterFunc(g.patience, func() { p.cancel(errKeyMoved) })
		}
	}
}

// obeyed returns the Mzxid of the keyRecord that all calls and keepers obey, or
// 0 if some do not obey the newest one.
func (g *gate) obeyed() zk.Zxid {
	g.mu.Lock()
	defer g.mu.Unlock()
	for p := range g.calls {
		if p.overdue != nil {
			return 0
		}
	}
	for k := range g.keepers {
		if k.outdatedLocked() {
			return 0
		}
	}
	return g.mapping.record
}
