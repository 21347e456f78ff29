// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

const (
	// maxRecent is the maximum number of elements in a recent set, such as
	// other ensembles or their members.
	maxRecent = 16

	// recentFor is how long an element stays in a recent set after it was last
	// added.
	recentFor = 3 * splitBrainEvery
)

// recent is a bounded set of strings. An element expires unless it is added
// again within recentFor.
type recent struct {
	arrived chan struct{} // signaled when a new element is added

	mu    sync.Mutex // guards added
	added map[string]period
}

// period holds the times at which something happened first and last.
type period struct{ first, last time.Time }

// extend returns a copy of p that ends now. If p is zero, the result also
// begins now.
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

// add adds an element to the set, or renews it, and returns how long the
// element has been in the set. If the set is full, a new element is dropped and
// add returns 0.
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

// every returns the elements whose first and latest additions to the set are at
// least d apart. For each element that it returns, the latest addition counts
// as the first from then on. An element that keeps being added is therefore
// returned about once every d.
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
