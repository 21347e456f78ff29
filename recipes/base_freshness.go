// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxLag is how long a copy may lack a change that it has heard of before it is
// stale. By default a member may be as far behind.
const maxLag = 3 * time.Second

// freshness knows whether a copy of znodes is stale. The zero value says that it
// is.
type freshness struct {
	mu     sync.Mutex  // guards the fields below
	from   *zk.Session // the session of the last read; nil if nothing updates the copy
	behind time.Time   // when it heard of the oldest change that it lacks; zero if there is none
}

// lacks records that the copy lacks a change, which it has heard of at since.
func (f *freshness) lacks(since time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.behind = since
}

// follows records that the copy has been read through s. behind is zero unless
// it has heard of another change meanwhile.
func (f *freshness) follows(s *zk.Session, behind time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.from, f.behind = s, behind
}

// stop records that the copy is no longer followed.
func (f *freshness) stop() { f.follows(nil, time.Time{}) }

func (f *freshness) stale() bool {
	f.mu.Lock()
	from, behind := f.from, f.behind
	f.mu.Unlock()
	return from == nil || from.Stale() || !behind.IsZero() && time.Since(behind) > maxLag
}
