// SPDX-License-Identifier: Apache-2.0

package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/platform/hostclock"
	"github.com/zk/zk/internal/session/audit"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/zkerr"
)

// State is the state of a session. It has the same values as zk.State.
type State uint8

// The states of a session. Expired and Closed are final.
const (
	Active State = iota
	Suspended
	Expired
	Closed
)

// Terms holds the parameters that a session was opened with. They never change.
type Terms struct {
	ID       state.SessionID
	Ensemble string // the ensemble's ID; set only for a client's session
	Timeout  time.Duration
	Margin   time.Duration // how much shorter the lease is than Timeout
	Limits   Limits
	MaxFeeds int  // 0 means no limit
	ReadOnly bool // the session cannot write, and is never suspended

	Parent  context.Context // supplies values to the lease's contexts; never canceled; may be nil
	Backend Backend
	Clock   *hostclock.Clock
	Log     *slog.Logger
	Audit   *audit.Log

	CallerName string // the caller's name in the audit log
}

// Lease holds a session's identities and state, and the deadline until which
// the owner may rely on the session being alive (D28). Each Backend has one
// Lease, and extends it whenever the leader confirms a heartbeat. If the
// deadline passes, the session is suspended until the lease is extended again.
//
// A Lease is safe for concurrent use once Grant has been called.
type Lease struct {
	Terms
	ids     atomic.Pointer[[]state.Identity] // changed under mu
	closing atomic.Bool
	ended   atomic.Bool // set under mu; lets every call check for the end without locking
	done    chan struct{}

	feeds     atomic.Int64  // number of open feeds
	overLimit logging.Limit // rate limit for the warning in RejectOverLimit

	mu       sync.Mutex // guards the fields below
	state    State
	why      state.Code // why the session has ended
	cause    error      // further detail on why, or nil
	deadline time.Time  // on the monotonic clock
	timer    *time.Timer
	changed  chan struct{}   // closed at the next change of state
	ctx      context.Context // canceled when the session is next suspended, or ends
	lapse    context.CancelCauseFunc
}

// Grant initializes the lease, which lasts until deadline. It does not start
// the timer, for which the caller uses StartTimer.
func (l *Lease) Grant(terms Terms, ids []state.Identity, deadline time.Time) {
	l.Terms, l.deadline = terms, deadline
	l.Parent = cmp.Or(l.Parent, context.Background())
	l.ids.Store(&ids)
	l.changed, l.done = make(chan struct{}), make(chan struct{})
	l.ctx, l.lapse = context.WithCancelCause(l.Parent)
}

// StartTimer starts the timer that suspends the session when the deadline
// passes, even if nobody calls State.
func (l *Lease) StartTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil && l.state == Active {
		l.timer = time.AfterFunc(time.Until(l.deadline), func() { l.State() })
	}
}

// Identities returns the session's identities, which ACLs are checked against.
// The caller must not modify the slice.
func (l *Lease) Identities() []state.Identity { return *l.ids.Load() }

// AddIdentities adds ids to the session's identities, skipping any that the
// session already has.
func (l *Lease) AddIdentities(ids []state.Identity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := state.Wide.Joined(l.Identities(), ids)
	l.ids.Store(&all)
}

// SetIdentities replaces the session's identities.
func (l *Lease) SetIdentities(ids []state.Identity) { l.ids.Store(&ids) }

// NewWatcher returns the Watcher that represents this session in a watch.Table.
func (l *Lease) NewWatcher() watch.Watcher { return watch.NewWatcher(l.ID, l.Limits.Watches, &l.ids) }

// Caller returns the description of this session for the audit log.
func (l *Lease) Caller() audit.Caller {
	return audit.Caller{Session: l.ID, Identities: l.Identities(), Name: l.CallerName}
}

// State returns the session's state. It checks the clocks first, so that a
// program that was paused learns from its very first call that its lease has
// run out.
func (l *Lease) State() State {
	jump := l.Clock.Jump(l.Margin)
	st, lapsed := l.checkDeadline(jump)
	// This must come after checkDeadline, which could otherwise shorten a lease
	// that the new heartbeat has just renewed.
	if jump != hostclock.None {
		l.Backend.RenewNow(jump)
	}
	if lapsed {
		l.Backend.ReportSuspended()
	}
	return st
}

func (l *Lease) checkDeadline(jump hostclock.Jump) (st State, lapsed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == Active && !l.ReadOnly {
		if soon := time.Now().Add(l.Margin); jump == hostclock.Set && l.deadline.After(soon) {
			l.deadline = soon // State requests a heartbeat, which may renew the lease in time
		}
		left := time.Until(l.deadline)
		lapsed = left <= 0 || jump == hostclock.Slept
		if lapsed {
			l.setLocked(Suspended)
			l.lapse(state.ErrSuspended)
		} else if l.timer != nil {
			l.timer.Reset(left)
		}
	}
	return l.state, lapsed
}

// WatchState returns the state, and a channel that is closed when it changes.
func (l *Lease) WatchState() (State, <-chan struct{}) {
	l.State()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state, l.changed
}

// Context returns a context that is canceled when the current lease runs out or
// the session ends.
func (l *Lease) Context() context.Context {
	l.State()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ctx
}

// Deadline returns when the lease ends if it is not renewed.
func (l *Lease) Deadline() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deadline
}

// Done returns a channel that is closed when the session has expired or has
// been closed.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Err returns nil until the session has expired or has been closed. After that
// it returns the reason as an unwrapped state.Code, which programs may compare
// with ==.
func (l *Lease) Err() error {
	if why, _ := l.Ended(); why != 0 {
		return why
	}
	return nil
}

// Ended returns the code and the cause that were passed to Finish, or 0 and nil
// if the session has not ended.
func (l *Lease) Ended() (why state.Code, cause error) {
	if !l.ended.Load() {
		return 0, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.why, l.cause
}

// Check is the first validation that every call on a session makes. It returns
// an error if ctx is nil or done, or if the session has ended or is being
// closed.
func (l *Lease) Check(ctx context.Context, op, path string) error {
	if ctx == nil {
		return zkerr.NilContext(op)
	}
	if ctx.Err() != nil {
		return zkerr.Canceled(ctx, op, path)
	}
	if code, cause := l.Ended(); code != 0 {
		if code == state.ErrClosed {
			cause = l.Backend.Failure()
		}
		return &zkerr.Error{Op: op, Path: path, Code: code, Err: cause}
	}
	if l.Closing() {
		return &zkerr.Error{Op: op, Path: path, Code: state.ErrClosed}
	}
	return nil
}

// Renew extends the lease after the leader has acknowledged a heartbeat. The
// new lease is measured from sent, the time at which the heartbeat was sent.
func (l *Lease) Renew(sent time.Time) { l.Extend(sent.Add(l.Timeout - l.Margin)) }

// Extend makes the lease last at least until deadline, and reactivates the
// session if it was suspended. It does nothing if deadline has passed or the
// session has ended.
func (l *Lease) Extend(deadline time.Time) {
	left := time.Until(deadline)
	if left <= 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > Suspended {
		return
	}
	if deadline.After(l.deadline) {
		l.deadline = deadline
	}
	if l.state == Suspended {
		l.ctx, l.lapse = context.WithCancelCause(l.Parent)
		l.setLocked(Active)
	}
	if l.timer == nil {
		l.timer = time.AfterFunc(left, func() { l.State() })
	} else {
		l.timer.Reset(left)
	}
}

func (l *Lease) setLocked(st State) {
	l.state = st
	close(l.changed)
	l.changed = make(chan struct{})
}

// Suspend ends the current lease immediately, which suspends the session. A
// read-only session is never suspended.
func (l *Lease) Suspend() {
	l.mu.Lock()
	if now := time.Now(); l.deadline.After(now) && !l.ReadOnly {
		l.deadline = now
	}
	l.mu.Unlock()
	l.State()
}

// MarkClosing makes all further calls on the session fail. It reports whether
// MarkClosing had already been called.
func (l *Lease) MarkClosing() (already bool) { return l.closing.Swap(true) }

// Closing reports whether the owner has begun to close or detach the session.
func (l *Lease) Closing() bool { return l.closing.Load() }

// Release cancels the lease's context before the session is closed, so that
// lock holders stop working before the ensemble deletes their znodes (HELD-S5).
// It returns false if the session has already ended.
func (l *Lease) Release() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > Suspended {
		return false
	}
	l.lapse(state.ErrClosed)
	return true
}

// Finish puts the session into a final state, which is Expired if why is
// ErrSessionExpired, and Closed otherwise. cause may be nil.
func (l *Lease) Finish(why state.Code, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > Suspended {
		return
	}
	if l.timer != nil {
		l.timer.Stop()
	}
	st := Closed
	if why == state.ErrSessionExpired {
		st = Expired
	}
	l.why, l.cause = why, cause
	l.ended.Store(true)
	l.setLocked(st)
	l.lapse(why)
	close(l.done)
}

// CloseUnconfirmed takes the error of a Close whose outcome is unknown, and
// adds a note that the session may stay alive until its timeout.
func (l *Lease) CloseUnconfirmed(why *zkerr.Error) error {
	why.Err = errors.Join(fmt.Errorf("the session may live on until its timeout of %v", l.Timeout), why.Err)
	return why
}
