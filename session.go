// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/state"
)

// State is the state of a session, as far as the session knows.
type State uint8

// A session starts Active, may be Suspended and Active again any number of
// times, and ends Expired or Closed.
const (
	// StateActive: the lease is valid. No leader can expire the session before the lease ends.
	StateActive State = iota
	// StateSuspended: the lease has ended. The session may have expired, or may recover.
	StateSuspended
	// StateExpired: the ensemble has ended the session. Final.
	StateExpired
	// StateClosed: the session was closed here, moved elsewhere, or its member was closed. Final.
	StateClosed
)

// String names the state.
func (s State) String() string {
	if s <= StateClosed {
		return [...]string{"active", "suspended", "expired", "closed"}[s]
	}
	return "unknown"
}

// SessionConfig describes a session. The zero value takes the member's defaults.
type SessionConfig struct {
	// Timeout is how long the session lives on when its member is silent; 0 means
	// Config.SessionTimeout. A timeout outside Config.MinTimeout and
	// Config.MaxTimeout is changed to the nearest allowed one. The log mentions
	// that, and Session.Timeout returns it.
	Timeout time.Duration

	// Name is shown by Sessions and in logs; at most 256 bytes.
	Name string

	// Auth has the identities for access control lists. The member does not verify
	// them, because the program is trusted.
	Auth []Auth

	// External leaves it to a listener to say that the session is alive: it lives
	// as long as Listener.Touch is called.
	External bool

	// Events gets the events of watches that a listener sets through
	// Session.Listener, and EventSession as the last one. It is called in order,
	// before any read can show the change. That is under the state machine's lock,
	// so it must not block or call back.
	Events func(Event)

	// MaxEphemerals is how many ephemerals the session may own; 0 means Config.MaxEphemerals.
	MaxEphemerals int

	// MaxWatches is how many watches the session may have; 0 means 1,000,000. Each
	// counts once more for every 512 bytes of its path, and a persistent one of
	// WatchNode counts twice.
	MaxWatches int
}

// Auth is one identity. For digest, Cred is "user:password". For x509, sasl, ip
// and super it is the identity itself.
type Auth struct {
	Scheme string
	Cred   []byte
}

// SessionInfo describes a session, on whatever member it is.
type SessionInfo struct {
	ID         SessionID
	Name       string
	Member     string // that hosts it
	Timeout    time.Duration
	Created    time.Time
	Ephemerals int
	Killed     bool
}

// SessionSource returns the session to work with. A *Member returns its shared
// session, and a new one after an expiry. A *Session returns itself as long as
// it lives.
type SessionSource interface {
	Session(ctx context.Context) (*Session, error)
}

var (
	_ SessionSource = (*Session)(nil)
	_ SessionSource = (*Member)(nil)
)

// noCopy makes go vet report copies. It has no fields, so a struct that has one
// stays comparable.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// Session says that its owner is alive, and is how you read and write znodes.
// It owns ephemerals and watches. Sequential calls take effect in order, and a
// session sees its own writes. Sessions are cheap, have no goroutine of their
// own, and are safe for concurrent use. A session ends with its member's
// process, unless a listener attaches it elsewhere in time.
type Session struct {
	_ noCopy
	*handle
	member *Member // only for Session.Member: all calls go to the handle's backend
	prefix string  // of Sub; "" for the whole tree
	guard  *guard  // of Guarded; nil for most
}

// handle is the identity and the lease of a session. All Sessions that Sub and
// Guarded derive from one another share it.
type handle struct {
	backend  backend
	clock    *hostclock.Clock
	audit    *auditLog
	log      *slog.Logger
	id       SessionID
	timeout  time.Duration
	margin   time.Duration // by which the lease is shorter than the timeout
	limits   limits
	readOnly bool // of ReadOnlySession
	ids      atomic.Pointer[[]state.Identity]
	closing  atomic.Bool

	mu       sync.Mutex // guards the fields below
	state    State
	err      error
	deadline time.Time // the lease ends; monotonic
	timer    *time.Timer
	changed  chan struct{} // closed at the next change of state
	done     chan struct{}
	lease    context.Context // of the present active period
	lapse    context.CancelCauseFunc
}

// limits are the Max fields of Config and SessionConfig that apply to one
// session, and Config.WatchBuffer.
type limits struct {
	ephemerals, watches, txnOps, valueSize, watchBuffer int
}

// grantLease gives a new handle its first lease.
func (l *handle) grantLease(deadline time.Time) {
	l.changed, l.done = make(chan struct{}), make(chan struct{})
	l.deadline = deadline
	l.lease, l.lapse = context.WithCancelCause(context.Background())
}

// startTimer arms the lease's timer.
func (l *handle) startTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil && l.state == StateActive {
		l.timer = time.AfterFunc(time.Until(l.deadline), func() { l.checkState() })
	}
}

func (l *handle) identities() []state.Identity { return *l.ids.Load() }

// checkState returns the state after it has checked the clocks, so that a
// program that was paused learns from its first call that its lease has lapsed.
func (l *handle) checkState() State {
	how := l.clock.Jump(l.margin)
	st, lapsed := l.checkLease(how)
	if how != hostclock.None { // after checkLease, which would shorten a lease that was just renewed
		l.backend.renewNow(how)
	}
	if lapsed {
		l.backend.reportSuspended()
	}
	return st
}

func (l *handle) checkLease(how hostclock.Jump) (st State, lapsed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == StateActive && !l.readOnly {
		if soon := time.Now().Add(l.margin); how == hostclock.Set && l.deadline.After(soon) {
			l.deadline = soon // unless the heartbeat that checkState asks for renews it
		}
		left := time.Until(l.deadline)
		if lapsed = left <= 0 || how == hostclock.Slept; lapsed {
			l.setLocked(StateSuspended, nil)
			l.lapse(ErrSuspended)
		} else if l.timer != nil {
			l.timer.Reset(left)
		}
	}
	return l.state, lapsed
}

// renew extends the lease after the leader has acknowledged a heartbeat sent at sent (D28).
func (l *handle) renew(sent time.Time) { l.extend(sent.Add(l.timeout - l.margin)) }

func (l *handle) extend(deadline time.Time) {
	left := time.Until(deadline)
	if left <= 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > StateSuspended {
		return
	}
	if deadline.After(l.deadline) {
		l.deadline = deadline
	}
	if l.state == StateSuspended {
		l.lease, l.lapse = context.WithCancelCause(context.Background())
		l.setLocked(StateActive, nil)
	}
	if l.timer == nil {
		l.timer = time.AfterFunc(left, func() { l.checkState() })
	} else {
		l.timer.Reset(left)
	}
}

func (l *handle) setLocked(st State, err error) {
	l.state, l.err = st, err
	close(l.changed)
	l.changed = make(chan struct{})
}

// endLease is the first step of Close: holders stop before the ensemble deletes
// their znodes (HELD-S5). It reports false if the session is over already.
func (l *handle) endLease() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > StateSuspended {
		return false
	}
	l.lapse(ErrClosed)
	return true
}

// finish puts the handle into a final state.
func (l *handle) finish(st State, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state > StateSuspended {
		return
	}
	if l.timer != nil {
		l.timer.Stop()
	}
	l.setLocked(st, err)
	l.lapse(err)
	close(l.done)
}

// Session returns s itself, or an error once it is over. So recipes can take a Session or a Member.
func (s *Session) Session(ctx context.Context) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	if err := s.Err(); err != nil {
		if s.guard != nil {
			if lost := s.guard.rejectWrite("session", "", false); lost != nil {
				return nil, lost
			}
		}
		return nil, &Error{Op: "session", Code: CodeOf(err), Err: err}
	}
	return s, nil
}

// ID returns the session's id.
func (s *Session) ID() SessionID { return s.id }

// Member returns the member on which the session lives, or nil for a session of a
// process that is not a member.
func (s *Session) Member() *Member { return s.member }

// Logger returns the logger of the session's member or client, which is never
// nil: see Config.Logger. Recipes log to it.
func (s *Session) Logger() *slog.Logger { return s.log }

// Timeout returns the session's timeout after negotiation.
func (s *Session) Timeout() time.Duration { return s.timeout }

// State returns the state that the session knows, without I/O or waiting. It
// looks at the clock, so a program that was paused for longer than its lease
// learns it from the first call.
func (s *Session) State() State { return s.checkState() }

// States yields the state, and then every change of it. A slow consumer gets
// only the newest. It ends after a final state, or with ctx's error.
func (s *Session) States(ctx context.Context) iter.Seq2[State, error] {
	return func(yield func(State, error) bool) {
		if ctx == nil {
			yield(StateClosed, badContext("states"))
			return
		}
		for last, first := StateClosed, true; ; first = false {
			s.checkState()
			s.mu.Lock()
			st, changed := s.state, s.changed
			s.mu.Unlock()
			if (first || st != last) && !yield(st, nil) || st > StateSuspended {
				return
			}
			last = st
			select {
			case <-changed:
			case <-ctx.Done():
				yield(st, ctxError("states", "", ctx))
				return
			}
		}
	}
}

// Deadline returns when the lease ends if it is not renewed. It moves forward
// with every heartbeat that the leader has acknowledged.
func (s *Session) Deadline() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.deadline
}

// Context returns a context that ends when the lease ends or the session is
// over. Its cause is the reason. If the session recovers from a suspension, it
// has a new context, and the old one stays ended.
func (s *Session) Context() context.Context {
	s.checkState()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lease
}

// ContextWhile returns a context that ends when ctx does, when the lease ends,
// or as soon as this member learns that the znode created at t is gone. In the
// last case its cause is ErrNoNode. Recipes build their locks and leaderships
// on it. It starts no goroutine. Call cancel to free it. Errors: ErrNoNode if
// that znode is not there now, ErrNoAuth if the session may not read it.
func (s *Session) ContextWhile(
	ctx context.Context, path string, t Token,
) (held context.Context, cancel context.CancelFunc, err error) {
	if err := s.begin(ctx, "context while", path); err != nil {
		return nil, nil, err
	}
	full := s.full(path)
	if err := s.checkPath("context while", path, full); err != nil {
		return nil, nil, err
	}
	// A child of the lease ends with it, not soon after. So Close cancels what the
	// session holds before the ensemble deletes its znodes (HELD-S5).
	lease := s.Context()
	under, end := context.WithCancelCause(lease)
	held = &whileContext{under, ctx}
	r := &receiver{sink: func(ev Event) {
		if ev.Type == EventDeleted {
			end(ErrNoNode)
		}
	}, trusted: true} // the end of the session ends the lease, with the reason
	follow := context.AfterFunc(ctx, func() { end(context.Cause(ctx)) })
	err = s.backend.watchCreated(under, target{"context while", path, full}, t, r)
	if lease.Err() != nil && (err == nil || isCode(err, ErrUnavailable)) {
		err = reject("context while", path, CodeOf(context.Cause(lease)), "")
	}
	if err != nil {
		follow()
		s.backend.unwatch(r)
		end(nil)
		return nil, nil, err
	}
	unwatch := context.AfterFunc(held, func() { s.backend.unwatch(r) })
	return held, func() {
		follow()
		if unwatch() {
			s.backend.unwatch(r)
		}
		end(context.Canceled)
	}, nil
}

// whileContext ends with the lease and has the values and the deadline of the
// context it was made for.
type whileContext struct {
	context.Context
	of context.Context
}

func (c *whileContext) Deadline() (time.Time, bool) { return c.of.Deadline() }

func (c *whileContext) Value(key any) any {
	if v := c.Context.Value(key); v != nil { // package context's own: no lease has any other
		return v
	}
	return c.of.Value(key)
}

// Done is closed when the session has expired or was closed.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err returns nil while the session may be alive, then ErrSessionExpired,
// ErrSessionMoved or ErrClosed. On a Remote, an expiry may also match
// ErrOtherHistory.
func (s *Session) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Now returns the ensemble's time as far as this member knows it. That is the
// leader's timestamp of the last entry, continued by the local monotonic clock.
// It never goes back on one member. So after a time without a leader, or if the
// leader slows its timestamps down, it can be ahead of them. It then stands
// still until they have caught up.
func (s *Session) Now() time.Time { return s.backend.now() }

// LastZxid returns the zxid of the last request that this member has applied.
func (s *Session) LastZxid() Zxid { return s.backend.lastZxid() }

// Sub returns a handle on the same session whose paths start below prefix: for
// Sub("/app") the znode /app/config is /config. Closing it closes the session.
func (s *Session) Sub(prefix string) *Session {
	if prefix == "/" {
		prefix = ""
	}
	return &Session{handle: s.handle, member: s.member, prefix: s.prefix + prefix, guard: s.guard}
}

// full maps a path of this handle to the tree's.
func (s *Session) full(path string) string { return addPrefix(s.prefix, path) }

// local maps a path of the tree to this handle's.
func (s *Session) local(path string) string { return trimPrefix(s.prefix, path) }

func addPrefix(prefix, path string) string {
	switch {
	case prefix == "":
		return path
	case path == "/":
		return prefix
	}
	return prefix + path
}

func trimPrefix(prefix, path string) string {
	if prefix == "" {
		return path
	}
	if path = strings.TrimPrefix(path, prefix); path == "" {
		return "/"
	}
	return path
}

// Close ends the session. Before it returns, its ephemerals are deleted and its
// watches closed. It waits at most for the session's timeout, after which the
// ensemble ends the session by itself. An error means that the session and its
// ephemerals may live on until then, because no leader was found, the member
// has stopped, or a listener has detached the session. You may close twice.
func (s *Session) Close() error {
	if s.guard != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
	defer cancel()
	return s.backend.close(ctx)
}
