// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/state"
)

// fsm is the state machine: the one writer of the state, on behalf of the
// ensemble. Everything that reads the state takes mu for reading; the
// ensemble's goroutine takes it for writing, for at most chunk requests at a
// time.
type fsm struct {
	watches *watchTable // locks itself; only ever after mu
	feed    *feed.Ring  // the same; nil if the member keeps none
	events  fsmEvents
	ttls    atomic.Int64 // TTL znodes created
	audits  bool         // report the ephemerals that were deleted with a session, for the audit log
	shown   atomic.Int64 // the newest time that Session.Now has returned

	detaching sync.Mutex // one at a time takes a directory's listing; only under mu

	mu      sync.RWMutex // guards the fields below
	st      *state.State
	stamped time.Time // when st.now was last raised
	handles map[SessionID]*hostedSession
	checks  checkpoints
	moved   chan struct{} // closed when the state has moved on; nil without waiters
}

var _ ensemble.Machine = (*fsm)(nil)

// fsmEvents are the state machine's callbacks; every function returns at once.
type fsmEvents struct {
	expired  func(SessionInfo)         // a session was closed or expired
	slow     func(time.Duration, Zxid) // a chunk took long
	overSoft func(path string)         // a soft quota is exceeded
	restored func(taken, now int64)    // a backup took the place of the state; under the lock, see Ensemble.Restored
}

// slowApply is how long one chunk may take before it is reported.
const slowApply = 100 * time.Millisecond

func newFSM(watches *watchTable) *fsm {
	return &fsm{watches: watches, st: state.New(), handles: map[SessionID]*hostedSession{}}
}

// locked runs fn as the one writer. A panic in it does not leave the lock behind.
func (f *fsm) locked(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

// Configure implements ensemble.Machine.
func (f *fsm) Configure(servers []state.Server) (shown bool) {
	f.locked(func() {
		shown = f.st.ShownAt() == f.st.Zxid
		f.st.Configure(servers)
		f.carryOutLocked(f.st.Zxid)
	})
	return shown
}

// Lead implements ensemble.Machine.
func (f *fsm) Lead(e state.Epoch, st state.Stamp) {
	f.locked(func() {
		first := f.st.Zxid == 0
		f.st.OpenEpoch(e, st)
		if first { // an older cursor is from an earlier ensemble
			f.resetFeedLocked()
		}
		f.stamped = time.Now()
		f.carryOutLocked(f.st.Zxid)
	})
}

// Apply implements ensemble.Machine.
func (f *fsm) Apply(w *ensemble.Work) (err error) {
	requests, from := w.Batch.Requests, len(w.Outcomes)
	restores := func() bool { return state.Restores(requests[len(w.Outcomes)]) }
	if from < len(requests) && restores() { // it is prepared without the lock
		if err := f.st.Prepare(); err != nil {
			return err
		}
	}
	began := time.Now()
	f.locked(func() {
		f.st.Journal.On = f.feed != nil
		if from == 0 {
			f.st.Advance(w.Stamp)
			f.publishLocked() // a new format may have raised the zxid
			f.stamped = began
			if err = f.checks.compare(w.Stamp.Check, f.st.Zxid); err != nil {
				return
			}
			if !f.st.Begin(w.Batch) { // a repeat, or one that must not be applied
				w.Own, w.Over = false, true
				return
			}
		}
		for weight := 0; len(w.Outcomes) < len(requests) && weight < state.Chunk && (weight == 0 || !restores()); {
			out := f.st.Apply(requests[len(w.Outcomes)], w.Batch.Origin, w.Stamp)
			weight += max(1, len(out.Steps))
			if w.Own && f.audits && len(f.st.Ended) > 0 {
				if w.Gone == nil {
					w.Gone = map[int][]string{}
				}
				w.Gone[len(w.Outcomes)] = f.deletedLocked()
			}
			w.Outcomes = append(w.Outcomes, out)
			f.carryOutLocked(out.Zxid)
		}
		if w.Over = len(w.Outcomes) == len(requests); w.Over {
			f.st.Keep(w.Batch, w.Outcomes)
			if len(w.Outcomes) > 0 {
				f.checks.add(f.st.Checkpoint())
			}
		}
		f.wakeLocked()
	})
	if took := time.Since(began); err == nil && took > slowApply && len(w.Outcomes) > from {
		f.events.slow(took, w.Outcomes[len(w.Outcomes)-1].Zxid)
	}
	return err
}

// deletedLocked lists what the request just applied has deleted.
func (f *fsm) deletedLocked() (paths []string) {
	for i := range f.st.Changes {
		if c := &f.st.Changes[i]; c.Kind == state.Deleted {
			paths = append(paths, c.Path)
		}
	}
	return paths
}

// changesKept bounds the buffer of changes that is kept between requests,
// because one transaction may make 40,000.
const changesKept = 16 * state.Chunk

// carryOutLocked performs the effects of what was applied: events first, then the end of sessions.
func (f *fsm) carryOutLocked(zxid Zxid) {
	if old := f.st.Replaced; old != nil {
		f.st.Replaced = nil
		f.replacedLocked(old)
		f.events.restored(f.st.Taken, f.st.Now)
	}
	f.publishLocked()
	if len(f.st.Changes) > 0 {
		f.watches.fire(f.st.Changes, zxid)
	}
	if clear(f.st.Changes); cap(f.st.Changes) > changesKept {
		f.st.Changes = nil
	}
	f.st.Changes = f.st.Changes[:0]
	if f.st.OverSoft != "" {
		f.events.overSoft(f.st.OverSoft)
		f.st.OverSoft = ""
	}
	if f.st.TTLs > 0 {
		f.ttls.Add(f.st.TTLs)
		f.st.TTLs = 0
	}
	for _, id := range f.st.Ended {
		if h := f.handles[id]; h != nil {
			f.endLocked(h, f.st.Session(id))
		}
	}
	f.st.Ended = f.st.Ended[:0]
}

// publishLocked moves the edits of the last request to the change feed.
func (f *fsm) publishLocked() {
	if f.feed != nil {
		f.feed.Append(f.st.Zxid, &f.st.Journal)
		f.st.Journal.Clear(changesKept)
	}
}

func (f *fsm) resetFeedLocked() {
	if f.feed != nil {
		f.feed.Reset(f.st.Zxid)
	}
}

// replacedLocked notifies watchers of the differences between the state before
// and the present one, and ends the handles of sessions that are not there any
// more.
func (f *fsm) replacedLocked(old *state.State) {
	f.resetFeedLocked()
	f.watches.fireDifferences(old, f.st)
	for id, h := range f.handles {
		if !h.readOnly && h.scope.Load() == scopeEnsemble { // the state has nothing of the others
			f.endLocked(h, f.st.Session(id))
		}
	}
}

// endLocked ends this member's handle of a session that is closed, expired, or
// attached anew; unless it is not.
func (f *fsm) endLocked(h *hostedSession, now *state.Session) {
	if now != nil && now.AttachZxid == h.mark {
		return
	}
	st, err := StateExpired, error(ErrSessionExpired)
	switch {
	case now != nil:
		st, err = StateClosed, ErrSessionMoved
	case h.closing.Load():
		st, err = StateClosed, ErrClosed
	}
	f.dropLocked(h, st, err)
	f.events.expired(h.info())
}

// dropLocked ends a handle and removes it.
func (f *fsm) dropLocked(h *hostedSession, st State, err error) {
	delete(f.handles, h.id)
	f.watches.endSession(h, st)
	h.finish(st, err)
	h.releaseLocked(f.st)
}

// wakeLocked wakes the callers of Wait.
func (f *fsm) wakeLocked() {
	if f.moved != nil {
		close(f.moved)
		f.moved = nil
	}
}

// Wake implements ensemble.Machine.
func (f *fsm) Wake() { f.locked(f.wakeLocked) }

// Wait implements ensemble.Machine.
func (f *fsm) Wait(ctx context.Context, stop <-chan struct{}, reached func(*state.State) bool) error {
	for {
		f.mu.RLock()
		ok := reached(f.st)
		f.mu.RUnlock()
		if ok {
			return nil
		}
		f.mu.Lock()
		if reached(f.st) {
			f.mu.Unlock()
			return nil
		}
		if f.moved == nil {
			f.moved = make(chan struct{})
		}
		moved := f.moved
		f.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-stop:
			return ErrClosed
		}
	}
}

// Freeze implements ensemble.Machine.
func (f *fsm) Freeze() *state.Frozen {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.st.Freeze()
}

// Read implements ensemble.Machine.
func (f *fsm) Read(fn func(*state.State)) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	fn(f.st)
}

// Checkpoint implements ensemble.Machine.
func (f *fsm) Checkpoint() state.Checkpoint {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.checks.newest()
}

// Now implements ensemble.Machine.
func (f *fsm) Now() int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.Now + time.Since(f.stamped).Milliseconds()
}

// Replace implements ensemble.Machine. Watchers get the differences as events.
func (f *fsm) Replace(st *state.State) {
	f.locked(func() {
		old := f.st
		f.st, f.stamped = st, time.Now()
		f.checks = checkpoints{}
		f.replacedLocked(old)
		f.wakeLocked()
	})
}

// time returns the newest timestamp, advanced by the local clock. It never goes
// back.
func (f *fsm) time() time.Time {
	now := f.Now()
	for have := f.shown.Load(); now > have && !f.shown.CompareAndSwap(have, now); have = f.shown.Load() {
	}
	return time.UnixMilli(max(now, f.shown.Load()))
}

// sessions lists the handles of this member.
func (f *fsm) sessions() []*hostedSession {
	f.mu.RLock()
	defer f.mu.RUnlock()
	list := make([]*hostedSession, 0, len(f.handles))
	for _, h := range f.handles {
		list = append(list, h)
	}
	return list
}

func (f *fsm) cluster() (id string) {
	f.reading(func() { id = f.st.Cluster })
	return id
}

func (f *fsm) applied() (z Zxid) {
	f.reading(func() { z = f.st.Zxid })
	return z
}

func (f *fsm) reading(fn func()) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	fn()
}

// Release releases a view in steps, so that it does not block readers for long.
func (f *fsm) Release(v *state.View) {
	for more := true; more; {
		f.mu.Lock()
		more = v.Close(16 * state.Chunk)
		f.mu.Unlock()
	}
}

// Members compare their states, to notice when one diverges (P18): with each
// entry goes the leader's digest as of the last batch that it had applied by
// then, so a member that has come to differ stops at the next entry or the one
// after. The digest is kept up to date with every change, and a batch costs a
// comparison of two numbers.

const (
	// recentChecks is how many batches the leader's digest may lag behind the
	// entry that carries it. Each member has one batch in flight at a time.
	recentChecks = 128

	// checkpointEvery is how many requests lie between two digests that are kept
	// for operators, and keptChecks how many of those there are, as in ZooKeeper
	// (OP-77).
	checkpointEvery = 128
	keptChecks      = 1024
)

// checkpoints are the digests that a member remembers. The zero value is ready to use.
type checkpoints struct {
	recent [recentChecks]state.Checkpoint // after each of the last batches, a ring
	last   int                            // the newest in it
	kept   []state.Checkpoint             // one per checkpointEvery requests, oldest first; up to 2*keptChecks
}

// add remembers the digest after a batch that took a zxid. A batch without
// requests must leave none: a configuration changes the sum without a zxid, and
// a member that began with a snapshot since then has nothing else at that zxid.
func (c *checkpoints) add(now state.Checkpoint) {
	c.last = (c.last + 1) % recentChecks
	c.recent[c.last] = now
	var last Zxid
	if len(c.kept) > 0 {
		last = c.kept[len(c.kept)-1].Zxid
	}
	if now.Zxid/checkpointEvery == last/checkpointEvery {
		return
	}
	if len(c.kept) == 2*keptChecks {
		c.kept = append(c.kept[:0], c.kept[keptChecks:]...)
	}
	c.kept = append(c.kept, now)
}

// list returns those kept for operators.
func (c *checkpoints) list() []state.Checkpoint { return c.kept[max(0, len(c.kept)-keptChecks):] }

func (c *checkpoints) newest() state.Checkpoint { return c.recent[c.last] }

// compare compares the leader's digest with this member's as of the same zxid,
// if it remembers that. The leader had applied no more than what lies before
// the entry that it goes with. So a member whose state is not that far, or that
// has no batch which ends there, has another log: it cannot hide by lagging.
func (c *checkpoints) compare(leader state.Checkpoint, applied Zxid) error {
	if applied < leader.Zxid {
		return fmt.Errorf("%w: the leader was at %v before this entry, and this member is at %v",
			ErrInconsistent, leader.Zxid, applied)
	}
	for i := range recentChecks {
		have := c.recent[(c.last-i+recentChecks)%recentChecks]
		switch {
		case have.Zxid > leader.Zxid:
			continue
		case have.Zxid == leader.Zxid && have.Sum != leader.Sum:
			return fmt.Errorf("%w: the leader's digest at %v is %x, this member's %x",
				ErrInconsistent, leader.Zxid, leader.Sum, have.Sum)
		case have.Zxid != 0 && have.Zxid < leader.Zxid:
			return fmt.Errorf("%w: the leader has a batch that ends at %v, but this member's ends at %v",
				ErrInconsistent, leader.Zxid, have.Zxid)
		}
		break
	}
	return nil
}

// StateDigest is a digest of the replicated state as of one zxid.
type StateDigest struct {
	Zxid Zxid
	Sum  uint64
}

// Digests returns a digest for every 128 requests, the oldest first, for up to
// 1,024 of them. Each is as of the first log entry after those requests.
// Members that have applied the same log have the same digests at the same
// zxids, so you can compare them one by one. They are kept in memory since the
// member started.
func (m *Member) Digests() (list []StateDigest) {
	m.fsm.reading(func() {
		for _, c := range m.fsm.checks.list() {
			list = append(list, StateDigest{c.Zxid, c.Sum})
		}
	})
	return list
}
