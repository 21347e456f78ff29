// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync"
)

// JobState says whether workers need the quorum. Members send the numbers to each other.
type JobState byte

// A later state counts before an earlier one.
const (
	NoJobs JobState = iota
	RunningJobs
	FinishingJobs // the workers have been told to stop
)

// Workers are the recipes that run jobs on one member. The zero value has none.
type Workers struct {
	states sync.Map // has a *func() JobState for each
}

// State returns the latest state among the workers.
func (w *Workers) State() (state JobState) {
	for of := range w.states.Range {
		state = max(state, (*of.(*func() JobState))())
	}
	return state
}

type workersKey struct{}

// WithWorkers returns a context for which AddWorker adds to w.
func WithWorkers(ctx context.Context, w *Workers) context.Context {
	return context.WithValue(ctx, workersKey{}, w)
}

// AddWorker lets the member of a session ask for state until remove. lease is a
// context of that session. For a client it does nothing.
func AddWorker(lease context.Context, state func() JobState) (remove func()) {
	w, ok := lease.Value(workersKey{}).(*Workers)
	if !ok {
		return func() {}
	}
	w.states.Store(&state, nil)
	return func() { w.states.Delete(&state) }
}
