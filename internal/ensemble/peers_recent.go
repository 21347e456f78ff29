// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/wait"
)

const (
	// maxRecent bounds how many other ensembles, or members of them, are remembered.
	maxRecent = 16

	// recentFor is how long they are remembered after they were last seen.
	recentFor = 3 * splitBrainEvery
)

// recent is a set that forgets what is not added again.
type recent struct {
	arrived chan struct{} // there is a new element

	mu    sync.Mutex // guards added
	added map[string]period
}

// period is when something has happened first and last.
type period struct{ first, last time.Time }

// extend returns the period with the present moment as its end.
func (p period) extend() period {
	p.last = time.Now()
	if p.first.IsZero() {
		p.first = p.last
	}
	return p
}

func (p period) length() time.Duration { return p.last.Sub(p.first) }

func newRecent() *recent {
	return &recent{arrived: make(chan struct{}, 1), added: map[string]period{}}
}

// add returns for how long the element has been in the set.
func (r *recent) add(element string) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	was, known := r.added[element]
	if !known && len(r.added) >= maxRecent {
		return 0
	}
	r.added[element] = was.extend()
	if !known {
		wait.Signal(r.arrived)
	}
	return r.added[element].length()
}

func (r *recent) list() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	return slices.Collect(maps.Keys(r.added))
}

// every returns the elements that have been in the set for d, and begins their time anew.
func (r *recent) every(d time.Duration) (due []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	for element, p := range r.added {
		if p.length() >= d {
			due, r.added[element] = append(due, element), period{p.last, p.last}
		}
	}
	return due
}

func (r *recent) expireLocked() {
	maps.DeleteFunc(r.added, func(_ string, p period) bool { return time.Since(p.last) > recentFor })
}
