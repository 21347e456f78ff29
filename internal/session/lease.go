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

	"github.com/zk/zk/internal/audit"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/zkerr"
)

// State has the values of zk.State.
type State uint8

// The last two are final.
const (
	Active State = iota
	Suspended
	Expired
	Closed
)

// Terms are what a session was opened with. They do not change.
type Terms struct {
	ID       state.SessionID
	Ensemble string // its id, for the session of a client
	Timeout  time.Duration
	Margin   time.Duration // by which the lease is shorter than the timeout
	Limits   Limits
	MaxFeeds int  // 0 for any number
	ReadOnly bool // it has no writes, and is never suspended

	Parent  context.Context // has the values of the lease's contexts, and is never canceled; may be nil
	Backend Backend
	Clock   *hostclock.Clock
	Log     *slog.Logger
	Audit   *audit.Log

	CallerName string // for Audit
}

// Lease is a session's identity, and the time until which its owner may rely on
// it (D28). Each Backend has one, and extends it. It is safe for concurrent use
// after Grant.
type Lease struct {
	Terms
	ids     atomic.Pointer[[]state.Identity] // changed under mu
	closing atomic.Bool
	ended   atomic.Bool // set under mu; every call checks it, and need not lock before then
	done    chan struct{}

	feeds     atomic.Int64  // that are open
	overLimit logging.Limit // of the warning

	mu       sync.Mutex // guards the fields below
	state    State
	why      state.Code // of a final state
	cause    error      // what else is known of why; or nil
	deadline time.Time  // monotonic
	timer    *time.Timer
	changed  chan struct{}   // closed at the next change of state
	ctx      context.Context // of the present active period
	lapse    context.CancelCauseFunc
}

// Grant begins a lease that ends at deadline. Its timer does not run yet.
func (l *Lease) Grant(terms Terms, ids []state.Identity, deadline time.Time) {
	l.Terms, l.deadline = terms, deadline
	l.Parent = cmp.Or(l.Parent, context.Background())
	l.ids.Store(&ids)
	l.changed, l.done = make(chan struct{}), make(chan struct{})
	l.ctx, l.lapse = context.WithCancelCause(l.Parent)
}

// StartTimer makes the lease lapse on time, even if no caller looks at it.
func (l *Lease) StartTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil && l.state == Active {
		l.timer = time.AfterFunc(time.Until(l.deadline), func() { l.State() })
	}
}

// Identities returns what ACLs are compared with. The caller must not change it.
func (l *Lease) Identities() []state.Identity { return *l.ids.Load() }

// AddIdentities adds those of ids that the session does not have.
func (l *Lease) AddIdentities(ids []state.Identity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := state.Wide.Joined(l.Identities(), ids)
	l.ids.Store(&all)
}

// SetIdentities replaces the session's identities.
func (l *Lease) SetIdentities(ids []state.Identity) { l.ids.Store(&ids) }

// NewWatcher returns the session as a watch.Table sees it.
func (l *Lease) NewWatcher() watch.Watcher { return watch.NewWatcher(l.ID, l.Limits.Watches, &l.ids) }

// Caller returns the session as the audit log names it.
func (l *Lease) Caller() audit.Caller {
	return audit.Caller{Session: l.ID, Identities: l.Identities(), Name: l.CallerName}
}

// State returns the state after it has checked the clocks, so that a program
// that was paused learns from its first call that its lease has lapsed.
func (l *Lease) State() State {
	jump := l.Clock.Jump(l.Margin)
	st, lapsed := l.checkDeadline(jump)
	if jump != hostclock.None { // after checkDeadline, which would shorten a lease that was just renewed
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
			l.deadline = soon // State asks for a heartbeat, which may renew the lease before then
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

// Context returns a context that is canceled when the present lease lapses.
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

// Done is closed when the session is in a final state.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Err returns nil until the session is in a final state, and then a bare
// state.Code, which programs may compare with ==.
func (l *Lease) Err() error {
	if why, _ := l.Ended(); why != 0 {
		return why
	}
	return nil
}

// Ended returns the arguments of Finish, or 0 before that.
func (l *Lease) Ended() (why state.Code, cause error) {
	if !l.ended.Load() {
		return 0, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.why, l.cause
}

// Check is the first check of every call: it fails if ctx or the session has
// ended.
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

// Renew extends the lease after the leader has acknowledged a heartbeat that was
// sent at sent.
func (l *Lease) Renew(sent time.Time) { l.Extend(sent.Add(l.Timeout - l.Margin)) }

// Extend makes the lease last until deadline at least, and ends a suspension.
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

// Suspend lets the lease lapse now.
func (l *Lease) Suspend() {
	l.mu.Lock()
	if now := time.Now(); l.deadline.After(now) && !l.ReadOnly {
		l.deadline = now
	}
	l.mu.Unlock()
	l.State()
}

// MarkClosing rejects all further calls, and reports whether it had done so
// before.
func (l *Lease) MarkClosing() (already bool) { return l.closing.Swap(true) }

// Closing reports whether the owner has begun to close or detach the session.
func (l *Lease) Closing() bool { return l.closing.Load() }

// Release cancels the lease's context, so that holders stop before the ensemble
// deletes their znodes (HELD-S5). It reports false if the session is over
// already.
func (l *Lease) Release() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > Suspended {
		return false
	}
	l.lapse(state.ErrClosed)
	return true
}

// Finish puts the session into a final state: Expired for ErrSessionExpired,
// and Closed for every other code. cause may be nil.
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

// CloseUnconfirmed adds a note to the error of a Close whose outcome is unknown.
func (l *Lease) CloseUnconfirmed(why *zkerr.Error) error {
	why.Err = errors.Join(fmt.Errorf("the session may live on until its timeout of %v", l.Timeout), why.Err)
	return why
}
