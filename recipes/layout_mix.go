// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes/internal/contend"
)

// layoutMix detects two likely configuration mistakes, and logs a warning about
// each only once. One is a wait queue that has contenders in both Curator's and
// kazoo's layout. The other is a path that is shared by a Lock, an RWLock or an
// Election, because a caller that takes two of them waits for itself.
//
// When a scan of the wait queue finds a configuration mistake, it only sets a
// flag. The warning is logged after the scan, because the scan sometimes runs
// while the mutex of the member's state is held.
type layoutMix struct {
	described sync.Once // sets the three fields below
	recipe    string
	path      string
	layout    Layout

	warned      sync.Once   // logs the warning about otherLayout
	otherLayout atomic.Bool // a contender uses a different layout
	otherLock   atomic.Bool // a contender of an RWLock blocks a Lock, or the reverse
	election    atomic.Bool // a candidate of an Election blocks a lock, or the reverse
}

// describe tells m which recipe it checks: the name of the recipe's type, its
// path and its layout. Only the first call has an effect.
func (m *layoutMix) describe(recipe, path string, l Layout) {
	m.described.Do(func() { m.recipe, m.path, m.layout = recipe, path, cmp.Or(l, Curator) })
}

// saw records that a contender in the wait queue uses layout l.
func (m *layoutMix) saw(l Layout) {
	if l != m.layout {
		m.otherLayout.Store(true)
	}
}

// blocks reports whether the contender with the given name blocks a later
// contender of kind k. A Lock and a candidate count as writers, so only readers
// do not block each other. As a side effect, blocks records configuration
// mistakes:
//
//   - It sets m.otherLayout if the contender does not use m.layout.
//   - It sets m.otherLock if the name shows that a Lock and an RWLock use the
//     same path, and m.election if it shows that an Election does.
func (m *layoutMix) blocks(name string, k layout.Kind) bool {
	// In kazoo's layout, a Lock and a writer have the same names. Try the kinds
	// of the caller's own recipe first, so that such a name is not reported as
	// belonging to the other recipe.
	kinds := [...]layout.Kind{layout.Write, layout.Read, layout.Lock, layout.Latch}
	if k == layout.Lock {
		slices.Reverse(kinds[:3])
	}
	for _, other := range kinds {
		l, ok := contenderLayout(other, name)
		if !ok || k == layout.Read && other == layout.Read {
			continue
		}
		m.saw(l)
		if other == layout.Latch {
			m.election.Store(true)
		} else if (k == layout.Lock) != (other == layout.Lock) {
			m.otherLock.Store(true)
		}
		return true
	}
	return false
}

// contendsForLock reports whether name is a contender of a Lock, an RWLock or an
// Election. These recipes share one wait queue if they have the same path.
func contendsForLock(name string) bool {
	return layout.Lock.Contends(name) || layout.Latch.Contends(name) ||
		layout.Read.Contends(name) || layout.Write.Contends(name)
}

// warnIfOtherLock logs a warning if another recipe shares the path.
func (m *layoutMix) warnIfOtherLock(log *slog.Logger) {
	const advice = "if one caller needs both at the same time, give one of them a new path"
	if m.election.Load() && contend.MixedLocks.First(m.path) {
		log.Warn("a lock and an Election use the same path, and wait for each other", "path", m.path, "advice", advice)
	}
	if m.otherLock.Load() && contend.MixedLocks.First(m.path) {
		log.Warn("a Lock and an RWLock use the same path, and wait for each other", "path", m.path, "advice", advice)
	}
}

// warnIfMixed logs a warning for each mistake that m has found.
func (m *layoutMix) warnIfMixed(log *slog.Logger) {
	m.warnIfOtherLock(log)
	if m.otherLayout.Load() {
		m.warned.Do(func() {
			log.Warn("contenders use different layouts, "+
				"which do not exclude each other in other clients: see recipes."+m.recipe, "path", m.path)
		})
	}
}
