// SPDX-License-Identifier: Apache-2.0

// Package shutdown connects the recipes that run on a member to that member's
// graceful shutdown. The recipes report what they still need the ensemble for,
// and the shutdown waits for them.
//
// The recipes cannot make these reports through zk's public API, which has no
// methods for them. Instead, each member has one [Tracker], and stores it in
// the contexts of its sessions. A recipe gets the Tracker from such a context
// with [Of].
//
// "A shutdown" in docs/internals/ordering.md lists the steps of a shutdown.
package shutdown

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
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

// passTime is the longest time that a member which shuts down waits after a
// barrier has opened, so that the other participants can pass the barrier too.
// They need a few round trips for that.
const passTime = time.Second

// A Tracker records what the recipes on one member need from that member's
// shutdown. It is safe for concurrent use.
//
// A client has no Tracker. The methods that recipes call, which are AddWorker,
// BarrierOpened and AwaitNoQuorum, therefore accept a nil receiver.
type Tracker struct {
	awaitNoQuorum func(context.Context) bool

	workers sync.Map                  // the keys are one *func() JobState per worker
	opened  atomic.Pointer[time.Time] // when a barrier or a latch last opened, or nil
}

// NewTracker returns a Tracker whose AwaitNoQuorum method calls awaitNoQuorum.
func NewTracker(awaitNoQuorum func(context.Context) bool) *Tracker {
	return &Tracker{awaitNoQuorum: awaitNoQuorum}
}

type trackerKey struct{}

// NewContext returns a context that carries t.
func NewContext(ctx context.Context, t *Tracker) context.Context {
	return context.WithValue(ctx, trackerKey{}, t)
}

// Of returns the Tracker of a session's member, or nil if the session belongs
// to a client. lease is a context of that session, and may already be canceled.
func Of(lease context.Context) *Tracker {
	t, _ := lease.Value(trackerKey{}).(*Tracker)
	return t
}

// AddWorker registers a recipe that runs jobs. Until remove is called, the
// member calls state to find out whether the recipe still needs a quorum.
func (t *Tracker) AddWorker(state func() JobState) (remove func()) {
	if t == nil {
		return func() {}
	}
	t.workers.Store(&state, nil)
	return func() { t.workers.Delete(&state) }
}

// Jobs returns the highest JobState of any worker, or NoJobs if there are no
// workers.
func (t *Tracker) Jobs() (state JobState) {
	for of := range t.workers.Range {
		state = max(state, (*of.(*func() JobState))())
	}
	return state
}

// BarrierOpened records that a barrier or a latch is opening now, so that a
// shutdown lets the other participants pass first (D85).
func (t *Tracker) BarrierOpened() {
	if t != nil {
		t.opened.Store(new(time.Now()))
	}
}

// WhilePassing returns the context for one phase of a shutdown. In that phase,
// the member waits for the other participants of a barrier that has just opened
// to pass the barrier too.
//
// The context expires when passTime has elapsed since a barrier last opened.
// Usually no barrier has opened that recently, and the returned context is
// already done. If ctx has a deadline, the phase gets at most half of the
// remaining time, which leaves the other half for the rest of the shutdown.
func (t *Tracker) WhilePassing(ctx context.Context) (context.Context, context.CancelFunc) {
	var rest time.Duration
	if opened := t.opened.Load(); opened != nil {
		rest = passTime - time.Since(*opened)
	}
	if end, ok := ctx.Deadline(); ok {
		rest = min(rest, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, rest)
}

// AwaitNoQuorum blocks until so many voters have shut down that writes can no
// longer commit, and then returns true. It returns false if ctx is done first.
//
// On a client it returns false immediately, because voters do not tell clients
// that they are shutting down.
//
// A recipe whose context is done uses AwaitNoQuorum to stop waiting for its
// last writes. Leases and all other calls are not affected, because the voters
// may only be restarting.
func (t *Tracker) AwaitNoQuorum(ctx context.Context) bool { return t != nil && t.awaitNoQuorum(ctx) }
