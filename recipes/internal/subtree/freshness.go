// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxLag is how long a local copy of znodes may take to apply a change that it
// has been notified of, before the copy counts as stale. A member is allowed
// the same lag by default.
const maxLag = 3 * time.Second

// Freshness tracks whether a local copy of znodes, such as a cache, is stale.
// The zero value reports the copy as stale.
type Freshness struct {
	mu     sync.Mutex  // guards the fields below
	from   *zk.Session // the session of the last read; nil if nothing updates the copy
	behind time.Time   // when the oldest unapplied change was announced; zero if there is none
}

// Lacks records that the copy was notified of a change at the given time, and
// has not applied that change yet.
func (f *Freshness) Lacks(since time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.behind = since
}

// Follows is called when the copy has just been refreshed, and records that
// session s keeps it up to date. If another change was announced during the
// refresh, pass the time of that announcement as the behind argument. Otherwise
// pass the zero time.
func (f *Freshness) Follows(s *zk.Session, behind time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.from, f.behind = s, behind
}

// Stop records that the copy is no longer being updated, which makes it stale.
func (f *Freshness) Stop() { f.Follows(nil, time.Time{}) }

// Stale reports whether the copy may be out of date.
func (f *Freshness) Stale() bool {
	f.mu.Lock()
	from, behind := f.from, f.behind
	f.mu.Unlock()
	return from == nil || from.Stale() || !behind.IsZero() && time.Since(behind) > maxLag
}
