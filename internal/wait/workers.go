// SPDX-License-Identifier: Apache-2.0

package wait

import "sync"

// maxIdleWorkers is enough for what one write starts in an ensemble of five.
const maxIdleWorkers = 4

// Workers is like a sync.WaitGroup, but keeps a few goroutines for the next
// functions. A new goroutine has to grow its stack, which can cost more than a
// short function itself. The zero value is ready to use.
type Workers struct {
	all sync.WaitGroup

	mu     sync.Mutex // guards the fields below
	idle   []chan func()
	ending bool
}

// Go runs f concurrently. It never waits for another function.
func (w *Workers) Go(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := len(w.idle) - 1
	if last < 0 {
		next := make(chan func(), 1)
		next <- f
		w.all.Go(func() { w.work(next) })
		return
	}
	w.idle[last] <- f
	w.idle = w.idle[:last]
}

func (w *Workers) work(next chan func()) {
	for f := range next {
		f()
		w.mu.Lock()
		if w.ending || len(w.idle) == maxIdleWorkers {
			close(next)
		} else {
			w.idle = append(w.idle, next)
		}
		w.mu.Unlock()
	}
}

// Wait returns once all goroutines have ended. None is kept from then on.
func (w *Workers) Wait() {
	w.mu.Lock()
	for _, next := range w.idle {
		close(next)
	}
	w.idle, w.ending = nil, true
	w.mu.Unlock()
	w.all.Wait()
}
