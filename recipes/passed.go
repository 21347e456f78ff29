// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

const (
	// skipThreshold is how many entries a look at a queue may pass over before the queue remembers them.
	skipThreshold = 64

	// skipCacheTTL is how long it remembers them when nobody looks.
	skipCacheTTL = time.Minute

	// maxDirty is to how many of them something can happen meanwhile. Beyond it the queue looks at all entries again, which is not much dearer.
	maxDirty = 1024
)

// skipCache is what a queue remembers of entries that others have claimed: nobody looks at them again unless something has happened to them. So a look
// takes time for what has happened since the last one, not for all that is claimed.
type skipCache struct {
	s     *zk.Session
	timer *time.Timer       // ends the watches that tell what has happened
	upto  map[string]string // by where a look begins: the last entry that it has passed over
	ids   map[int]string    // by priority: the last one that a look for items with ids has passed over; it goes by numbers

	mu    sync.Mutex // guards the fields below; it is taken under the state's lock
	last  string     // what happens to later ones is seen by the next look anyway, if their numbers follow this one as well:
	count int64
	dirty map[string]bool // to which something has happened
}

// newSkipCache begins to; nil if it cannot. What was looked at before does not count.
func newSkipCache(s *zk.Session, entries, claims string) *skipCache {
	watching, end := context.WithCancel(context.Background())
	p := &skipCache{s: s, timer: time.AfterFunc(skipCacheTTL, end), upto: map[string]string{}, ids: map[int]string{}, dirty: map[string]bool{}}
	for _, dir := range []string{entries, claims} {
		if s.WatchFunc(watching, dir, zk.WatchSubtree, func(ev zk.Event) {
			if ev.Type == zk.EventSession {
				return // the next look is by another one
			}
			if of, name := split(ev.Path); of == dir {
				p.recordChange(name, dir == claims || ev.Type != zk.EventDeleted)
			}
		}) != nil {
			end()
			return nil
		}
	}
	return p
}

// recordChange notes that something has happened to an entry, or that it is gone.
func (p *skipCache) recordChange(name string, there bool) {
	p.mu.Lock()
	if !there {
		delete(p.dirty, name)
	} else if !p.aheadOfScan(name) {
		p.dirty[name] = true
	}
	p.mu.Unlock()
}

// aheadOfScan tells whether the next look comes to an entry by itself.
func (p *skipCache) aheadOfScan(name string) bool {
	seq, _ := zk.Sequence(name)
	return name > p.last && seq > p.count
}

// beginScan is called before a look. It is false if what is remembered is of no use any more.
func (p *skipCache) beginScan(s *zk.Session) bool {
	p.mu.Lock()
	p.last = "~" // after all entries
	many := len(p.dirty) >= maxDirty
	p.mu.Unlock()
	if p.s != s || many {
		p.timer.Reset(0)
		return false
	}
	return p.timer.Reset(skipCacheTTL)
}

// endScan is called after a look.
func (p *skipCache) endScan() {
	last := ""
	for _, name := range p.upto {
		last = max(last, name)
	}
	count := int64(0)
	for _, name := range p.ids {
		seq, _ := zk.Sequence(name)
		count = max(count, seq)
	}
	p.mu.Lock()
	p.last, p.count = last, count
	for name := range p.dirty {
		if p.aheadOfScan(name) {
			delete(p.dirty, name)
		}
	}
	p.mu.Unlock()
}

// popDirty takes the first entry between two to which something has happened; "" where there is none.
func (p *skipCache) popDirty(after, upto string) (next string) {
	p.mu.Lock()
	for name := range p.dirty {
		if name > after && name <= upto && (next == "" || name < next) {
			next = name
		}
	}
	delete(p.dirty, next)
	p.mu.Unlock()
	return next
}

// popDirtyID is next for the items with ids of a priority, in the order of their numbers.
func (p *skipCache) popDirtyID(names queueLayout, prio int) (next entry) {
	upto, _ := zk.Sequence(p.ids[prio])
	p.mu.Lock()
	for name := range p.dirty {
		if e, ok := names.parse(name); ok && e.hasIDAt(prio) && e.seq <= upto && (next.name == "" || e.seq < next.seq) {
			next = e
		}
	}
	delete(p.dirty, next.name)
	p.mu.Unlock()
	return next
}
