// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

const (
	// skipThreshold is how many entries a scan may skip before the queue starts
	// a skipCache.
	skipThreshold = 64

	// skipCacheTTL is how long a skipCache lives after the last scan.
	skipCacheTTL = time.Minute

	// maxDirty bounds the changed entries of a skipCache. Beyond it, a full
	// scan costs little more.
	maxDirty = 1024
)

// skipCache remembers the entries that earlier scans have skipped because they
// were claimed. A scan checks them again only after a watch reports a change.
// So its cost grows with the changes since the last scan, not with the number
// of claims.
type skipCache struct {
	s     *zk.Session
	timer *time.Timer       // ends the watches
	upto  map[string]string // by a scan's starting name: the last entry skipped
	ids   map[int]string    // by priority: the last entry that firstWithID skipped

	mu sync.Mutex // guards the fields below; taken under the state's lock
	// The next scan reaches an entry anyway if its name is after last and its
	// number after count.
	last   string
	count  int64
	dirty  map[string]bool // skipped entries that have changed
	missed bool            // events may be missing, so any entry may have changed
}

// newSkipCache returns an empty cache, or nil if it cannot set its watches.
func newSkipCache(ctx context.Context, s *zk.Session, entries, claims string) *skipCache {
	watching, end := context.WithCancel(context.Background())
	p := &skipCache{
		s:     s,
		timer: time.AfterFunc(skipCacheTTL, end),
		upto:  map[string]string{},
		ids:   map[int]string{},
		dirty: map[string]bool{},
	}
	keep := context.AfterFunc(ctx, end) // ctx limits only the setting of the watches, not their life
	defer keep()
	for _, dir := range []string{entries, claims} {
		if s.WatchFunc(watching, dir, zk.WatchSubtree|zk.WatchAccess, func(ev zk.Event) {
			if ev.Type == zk.EventSession {
				return // the next scan uses another session
			}
			if ev.Type == zk.EventOverflow || ev.Type == zk.EventACL {
				p.mu.Lock()
				p.missed = true
				p.mu.Unlock()
			} else if of, name := zkpath.Split(ev.Path); of == dir {
				p.recordChange(name, dir == claims || ev.Type != zk.EventDeleted)
			}
		}) != nil {
			end()
			return nil
		}
	}
	if !keep() {
		return nil
	}
	return p
}

// recordChange marks an entry as dirty, or forgets it if it is gone.
func (p *skipCache) recordChange(name string, there bool) {
	p.mu.Lock()
	if !there {
		delete(p.dirty, name)
	} else if !p.aheadOfScan(name) {
		p.dirty[name] = true
	}
	p.mu.Unlock()
}

// aheadOfScan reports whether the next scan reaches the entry anyway.
func (p *skipCache) aheadOfScan(name string) bool {
	seq, _ := zk.Sequence(name)
	return name > p.last && seq > p.count
}

// beginScan prepares a scan. It reports false if the cache is no longer usable,
// or if stale is set.
func (p *skipCache) beginScan(s *zk.Session, stale bool) bool {
	p.mu.Lock()
	p.last = "~" // The name "~" sorts after all entries, so every change during the scan is recorded as dirty.
	stale = stale || p.missed || len(p.dirty) >= maxDirty
	p.mu.Unlock()
	if p.s != s || stale {
		p.timer.Reset(0)
		return false
	}
	return p.timer.Reset(skipCacheTTL)
}

// endScan records how far the scan came.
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

// popDirty removes and returns the first dirty name in (after, upto], or "".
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

// popDirtyID is popDirty for the entries of a priority that have ids, by
// sequence number.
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
