// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
)

// mapping is what an instance knows about the shards of keys.
type mapping struct {
	now    *List   // nil if no key may be served
	next   *List   // if not nil, the keys that it maps to another shard may not be served
	record zk.Zxid // the Mzxid of the keyRecord that says so
}

// of returns key's shard, and whether the key may be served.
func (m mapping) of(key string) (item string, ok bool) {
	if m.now == nil {
		return "", false
	}
	item = m.now.Of(key)
	return item, m.next == nil || m.next.Of(key) == item
}

// gate admits the calls of Do, and knows when the last call for a key that is
// moving to another shard has returned.
type gate struct {
	patience time.Duration // how long such a call may go on before it is canceled
	drained  func()        // called when the last such call has returned

	mu      sync.Mutex // guards the fields below
	mapping mapping
	asOf    zk.Zxid // mapping was current at this zxid
	calls   map[*Pass]struct{}
	moving  int // the number of calls whose overdue field is set
}

// Pass admits one call of Do.
type Pass struct {
	Item string // the key's shard

	gate    *gate
	key     string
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
		p := &Pass{Item: item, gate: g, key: key, asOf: g.asOf, cancel: cancel}
		g.calls[p] = struct{}{}
		return p
	}
}

// Covers reports whether the call may use the lock with the given token. The
// elected instance does not wait for the holders of locks that were created
// after it looked, so they must know the list that was stored at that time.
func (p *Pass) Covers(lock zk.Token) bool { return zk.Zxid(lock) <= p.asOf }

// Return ends the call.
func (p *Pass) Return() {
	g := p.gate
	g.mu.Lock()
	delete(g.calls, p)
	last := false
	if p.overdue != nil {
		p.overdue.Stop()
		g.moving--
		last = g.moving == 0
	}
	g.mu.Unlock()
	if last {
		g.drained()
	}
}

// set records that m was the mapping at the given zxid.
func (g *gate) set(m mapping, asOf zk.Zxid) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asOf = asOf
	if m == g.mapping {
		return
	}
	g.mapping = m
	for p := range g.calls {
		if item, ok := m.of(p.key); p.overdue == nil && (!ok || item != p.Item) {
			p.overdue = time.AfterFunc(g.patience, func() { p.cancel(errKeyMoved) })
			g.moving++
		}
	}
}

// obeyed returns the Mzxid of the keyRecord that all running calls obey, or 0
// if some do not obey the newest one.
func (g *gate) obeyed() zk.Zxid {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.moving > 0 {
		return 0
	}
	return g.mapping.record
}
