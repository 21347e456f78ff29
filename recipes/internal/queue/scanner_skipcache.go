// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

const (
	// skipThreshold is how many entries one scan may skip before the scanner
	// creates a skipCache to speed up later scans.
	skipThreshold = 64

	// skipCacheTTL is how long a skipCache lives after the last scan.
	skipCacheTTL = time.Minute

	// maxDirty limits how many changed entries a skipCache tracks. With more
	// than this, the cache is discarded, because a full scan costs little more
	// than checking them all.
	maxDirty = 1024
)

// skipCache speeds up scans of a queue that has many claimed entries. It
// remembers which entries earlier scans skipped because they were claimed, and
// a scan checks such an entry again only if a watch has reported a change to it
// (the entry is then dirty). The cost of a scan therefore depends on the number
// of changes since the last scan, not on the number of claims.
type skipCache struct {
	s     *zk.Session
	timer *time.Timer       // removes the watches when the cache expires
	upto  map[string]string // for each name at which scans start, the last entry skipped
	ids   map[int]string    // for each priority, the last entry that firstWithID skipped

	mu sync.Mutex // guards the fields below; watch callbacks take it while holding the state's lock
	// These two fields record how far scans have got: last is the highest name
	// that they have skipped, and count is the highest sequence number. If a
	// changed entry has both a higher name and a higher number, the next scan
	// reaches it anyway, so it need not be marked as dirty.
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
	keep := context.AfterFunc(ctx, end) // ctx applies only while the watches are being set, not afterwards
	defer keep()
	for _, dir := range []string{entries, claims} {
		if s.WatchFunc(watching, dir, zk.WatchSubtree|zk.WatchAccess, func(ev zk.Event) {
			if ev.Type == zk.EventSession {
				return // the next scan will use another session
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

// recordChange records that an entry or its claim has changed, so that the next
// scan checks the entry again. If the entry has been deleted, the caller passes
// false as the second argument, and the cache forgets the entry instead.
func (p *skipCache) recordChange(name string, there bool) {
	p.mu.Lock()
	if !there {
		delete(p.dirty, name)
	} else if !p.aheadOfScan(name) && !isPlace(name) {
		p.dirty[name] = true
	}
	p.mu.Unlock()
}

// aheadOfScan reports whether the named entry comes after everything that scans
// have skipped, so that the next scan will check it in any case.
func (p *skipCache) aheadOfScan(name string) bool {
	seq, _ := zk.Sequence(name)
	return name > p.last && seq > p.count
}

// beginScan prepares the cache for a scan on session s. If the cache is no
// longer usable, beginScan returns false, and the caller must discard the
// cache. The caller can force that result by setting the stale argument to
// true.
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

// endScan records how far the scan got, and forgets the dirty entries beyond
// that point.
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

// popDirtyID removes and returns the dirty entry with the lowest sequence
// number, among the already scanned entries that have an ID and priority prio.
// It returns the zero entry if there is none.
func (p *skipCache) popDirtyID(names naming, prio int) (next entry) {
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
