// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync"
)

// JobState says whether the recipes on a member are running jobs, and therefore
// still need the ensemble to have a quorum. Members send these values to each
// other, so the numbers must not change.
type JobState byte

// The job states. If a member's workers are in different states, the highest
// value counts.
const (
	NoJobs JobState = iota
	RunningJobs
	FinishingJobs // the workers have been told to stop
)

// Workers is the set of recipes that run jobs on one member. The zero value is
// an empty set.
type Workers struct {
	states sync.Map // the keys are one *func() JobState per worker
}

// State returns the highest JobState of any worker, or NoJobs if there are no
// workers.
func (w *Workers) State() (state JobState) {
	for of := range w.states.Range {
		state = max(state, (*of.(*func() JobState))())
	}
	return state
}

type workersKey struct{}

// WithWorkers returns a context that carries w. Calls to AddWorker with that
// context, or one derived from it, add the worker to w.
func WithWorkers(ctx context.Context, w *Workers) context.Context {
	return context.WithValue(ctx, workersKey{}, w)
}

// AddWorker tells a session's member about a recipe that runs jobs. Until
// remove is called, the member can call the state function to find out whether
// the recipe still needs a quorum. The lease parameter is a context obtained
// from the recipe's session. If the session belongs to a client rather than a
// member, AddWorker does nothing.
func AddWorker(lease context.Context, state func() JobState) (remove func()) {
	w, ok := lease.Value(workersKey{}).(*Workers)
	if !ok {
		return func() {}
	}
	w.states.Store(&state, nil)
	return func() { w.states.Delete(&state) }
}
