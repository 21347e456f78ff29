// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/zkerr"
)

// SessionID names a session, as an int64. No other session of the ensemble ever
// has the same one, and it is never 0.
//
// Its method is:
//
//	func (SessionID) String() string // 0x and lower-case hex, as in ZooKeeper
type SessionID = state.SessionID

// State is the state of a session, as far as the session knows.
type State uint8

// A session starts Active, may be Suspended and Active again any number of
// times, and ends Expired or Closed.
const (
	// StateActive: the lease is valid. No leader can expire the session before the
	// lease ends.
	StateActive State = iota
	// StateSuspended: the lease has ended. The session may have expired, or may
	// recover.
	StateSuspended
	// StateExpired: the ensemble has ended the session. Final.
	StateExpired
	// StateClosed: the session was closed here, moved elsewhere, or its Member or
	// Remote was closed. Final.
	StateClosed
)

// String names the state.
func (s State) String() string {
	if s <= StateClosed {
		return [...]string{"active", "suspended", "expired", "closed"}[s]
	}
	return "unknown"
}

// SessionConfig describes a session. The zero value takes the member's
// defaults. [Remote.NewSession] says what a client may set.
type SessionConfig struct {
	// Timeout is how long the session lives on without a heartbeat; 0 means
	// Config.SessionTimeout. A timeout outside Config.MinTimeout and
	// Config.MaxTimeout is changed to the nearest allowed one. The log mentions
	// that, and Session.Timeout returns it.
	Timeout time.Duration

	// Name is shown by Sessions and in logs; at most 256 bytes.
	Name string

	// Caller names the user for whom the program opens the session. The session's
	// records in Config.Audit have it as "caller". It gives no rights. A Remote
	// ignores it, because a member does not trust its clients.
	Caller string

	// Auth has the identities for access control lists. A Member does not verify
	// them, because its program is trusted. A Remote takes only digests.
	Auth []Auth

	// External leaves it to a listener to say that the session is alive: it lives
	// as long as Listener.Touch is called.
	External bool

	// Events gets the events of watches that a listener sets through
	// Session.Listener, and EventSession as the last one. It is called in order,
	// before any read can show the change. That is under the state machine's lock,
	// so it must not block or call back.
	Events func(Event)

	// MaxEphemerals is how many ephemerals the session may own; 0 means
	// Config.MaxEphemerals.
	MaxEphemerals int

	// MaxWatches is how many watches the session may have; 0 means 1,000,000. Each
	// counts once more for every 512 bytes of its path, and a persistent one of
	// WatchNode counts twice.
	MaxWatches int
}

func (c *SessionConfig) internal() session.Config {
	cfg := session.Config{
		Timeout: c.Timeout, Name: c.Name, Caller: c.Caller, Auth: internalAuth(c.Auth), External: c.External,
		MaxEphemerals: c.MaxEphemerals, MaxWatches: c.MaxWatches,
	}
	if c.Events != nil {
		cfg.Events = eventFunc(c.Events)
	}
	return cfg
}

// Auth is one identity. For digest, Cred is "user:password". For x509, sasl, ip
// and super it is the identity itself. With GODEBUG=fips140=only, a member refuses
// a digest with [ErrAuthFailed].
type Auth struct {
	Scheme string
	Cred   []byte
}

// cloneAuth copies credentials that are kept for later sessions.
func cloneAuth(list []Auth) []Auth {
	return convert(list, func(a Auth) Auth { return Auth{a.Scheme, slices.Clone(a.Cred)} })
}

func internalAuth(list []Auth) []session.Auth {
	return convert(list, func(a Auth) session.Auth { return session.Auth(a) })
}

// SessionInfo describes a session, on whatever member it is.
type SessionInfo struct {
	ID         SessionID
	Name       string
	Member     string // the id of the member that hosts it
	Timeout    time.Duration
	Created    time.Time
	Ephemerals int
	Killed     bool
}

// SessionSource returns the session to work with. A *Member or *Remote returns
// its shared session, and a new one after an expiry. A *Session returns itself
// as long as it lives.
type SessionSource interface {
	Session(ctx context.Context) (*Session, error)
}

var (
	_ SessionSource = (*Session)(nil)
	_ SessionSource = (*Member)(nil)
)

// Session is how a program reads, writes and watches znodes. It owns ephemerals
// and watches, and the ensemble ends it if it hears nothing of it for its
// timeout. Sequential calls take effect in order, and a session sees its own
// writes. It is safe for concurrent use.
//
// On a member a session is cheap and has no goroutine. It ends with the
// member's process, unless a listener attaches it elsewhere in time. On a
// [Remote] each session has a connection and goroutines of its own, and each
// read is a round trip. Its member is the one that it is connected to at the
// moment, whose Config sets its limits. The session outlives that member.
type Session struct {
	_      noCopy
	lease  *session.Lease // shared with the Sessions that Sub, Guarded and WithACL derive
	member *Member        // only for Session.Member: all calls go to the lease's backend
	prefix string         // of Sub; "" for the whole tree
	guard  *session.Guard // of Guarded; nil for most
	acl    *[]state.ACL   // of WithACL, parentACL or nil; a pointer keeps the type comparable
}

// Session returns s itself, or an error once it is over. So a Session is a
// [SessionSource].
func (s *Session) Session(ctx context.Context) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	if why, cause := s.lease.Ended(); why != 0 {
		if lost := s.guard.Reject("session", "", false); lost != nil {
			return nil, public(lost)
		}
		return nil, &Error{Op: "session", Code: why, Err: cause}
	}
	return s, nil
}

// ID returns the session's id.
func (s *Session) ID() SessionID { return s.lease.ID }

// Member returns the member on which the session lives, or nil for a session of
// a process that is not a member.
func (s *Session) Member() *Member { return s.member }

// ClusterID returns the id of the session's ensemble, as [Member.ClusterID] does. On a
// Remote it is "" if the member is too old to tell.
func (s *Session) ClusterID() string {
	if s.member != nil {
		return s.member.ClusterID()
	}
	return s.lease.Ensemble
}

// Logger returns the logger of the session's member or client, which is never
// nil: see [Config.Logger]. Recipes log to it. Its records share the member's
// queue, and reach the handler one at a time. So give busy workers of your own
// another logger.
func (s *Session) Logger() *slog.Logger { return s.lease.Log }

// Timeout returns the session's timeout after negotiation.
func (s *Session) Timeout() time.Duration { return s.lease.Timeout }

// State returns the state that the session knows, without I/O or waiting. It
// looks at the clock, so a program that was paused for longer than its lease
// learns it from the first call.
func (s *Session) State() State { return State(s.lease.State()) }

// Stale reports whether reads may be out of date, without I/O or waiting. That
// is so unless the session is active, and its member is known to have been
// current within three times [Config.Heartbeat]. A Remote learns the latter
// whenever it renews its lease. To bound the age of one read, use Fresh.
func (s *Session) Stale() bool { return s.State() != StateActive || s.lease.Backend.Stale() }

// States yields the state, and then every change of it. A slow consumer gets
// only the newest. It ends after a final state, or with ctx's error.
func (s *Session) States(ctx context.Context) iter.Seq2[State, error] {
	return func(yield func(State, error) bool) {
		if ctx == nil {
			yield(StateClosed, badContext("states"))
			return
		}
		for last, first := StateClosed, true; ; first = false {
			now, changed := s.lease.WatchState()
			st := State(now)
			if (first || st != last) && !yield(st, nil) || st > StateSuspended {
				return
			}
			last = st
			select {
			case <-changed:
			case <-ctx.Done():
				yield(st, canceled(ctx, "states", ""))
				return
			}
		}
	}
}

// Deadline returns when the lease ends if it is not renewed. It moves forward
// with every heartbeat that the leader has acknowledged.
func (s *Session) Deadline() time.Time { return s.lease.Deadline() }

// Context returns a context that ends when the lease ends or the session is
// over. Its cause is the reason. If the session recovers from a suspension, it
// has a new context, and the old one stays ended.
func (s *Session) Context() context.Context { return s.lease.Context() }

// ContextWhile returns a context that ends when ctx does, when the lease ends,
// or as soon as the session learns that the znode created at t is gone. In the
// last case its cause is [ErrNoNode]. Recipes build their locks and leaderships
// on it. It starts no goroutine. Call cancel to free it. Errors: ErrNoNode if
// that znode is not there now, [ErrNoAuth] if the session may not read it.
func (s *Session) ContextWhile(
	ctx context.Context, path string, t Token,
) (held context.Context, cancel context.CancelFunc, err error) {
	at, backend := s.target("context while", path), s.lease.Backend
	if err := cmp.Or(s.lease.Check(ctx, at.Op, path), at.Check()); err != nil {
		return nil, nil, public(err)
	}
	// A child of the lease ends with it, not soon after. So Close cancels what the
	// session holds before the ensemble deletes its znodes (HELD-S5).
	lease := s.Context()
	under, end := context.WithCancelCause(lease)
	held = &whileContext{under, ctx}
	r := &watch.Receiver{Grant: true, Sink: watch.Func(func(ev watch.Event) {
		// If the session ends instead, the lease cancels the context with its own cause.
		if ev.Type == watch.EventDeleted {
			end(ErrNoNode)
		}
	})}
	follow := context.AfterFunc(ctx, func() { end(context.Cause(ctx)) })
	err = backend.WatchCreated(under, at, t, r)
	if lease.Err() != nil && (err == nil || zkerr.Is(err, ErrUnavailable)) {
		err = at.Reject(CodeOf(context.Cause(lease)), "")
	}
	if err != nil {
		follow()
		backend.Unwatch(r)
		end(nil)
		return nil, nil, public(err)
	}
	unwatch := context.AfterFunc(held, func() { backend.Unwatch(r) })
	return held, func() {
		follow()
		if unwatch() {
			backend.Unwatch(r)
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
	// This finds the values of the lease's context, such as package context's own.
	if v := c.Context.Value(key); v != nil {
		return v
	}
	return c.of.Value(key)
}

// Done is closed when the session has expired or was closed.
func (s *Session) Done() <-chan struct{} { return s.lease.Done() }

// Err returns nil while the session may be alive, then [ErrSessionExpired],
// [ErrSessionMoved] or [ErrClosed]. The errors of its calls say more: on a Remote
// they may also match [ErrOtherHistory].
func (s *Session) Err() error { return s.lease.Err() }

// Now returns the ensemble's time as far as the session knows it. That is the
// time that it last heard from the leader, continued by the local monotonic clock.
// A Remote takes it from its member's last reply. It never goes back on one
// member, or in one session of a Remote. So after a time without a leader, or
// if the leader slows its timestamps down, it can be ahead of them. It then
// stands still until they have caught up. It goes on during an outage.
func (s *Session) Now() time.Time { return s.lease.Backend.Now() }

// LastZxid returns the zxid of the last request that the session's member has
// applied. On a Remote it is the newest that a reply has shown, so it can lag.
func (s *Session) LastZxid() Zxid { return s.lease.Backend.LastZxid() }

// Sub returns a Session with the same id whose paths start below prefix: for
// Sub("/app") the znode /app/config is /config. Closing it closes the session.
func (s *Session) Sub(prefix string) *Session {
	if prefix == "/" {
		prefix = ""
	}
	return &Session{lease: s.lease, member: s.member, prefix: s.prefix + prefix, guard: s.guard, acl: s.acl}
}

// target maps a path of this Session to the tree's.
func (s *Session) target(op, path string) session.Target {
	return session.Target{Op: op, Path: path, Full: state.AddPrefix(s.prefix, path)}
}

// local maps a path of the tree to this Session's.
func (s *Session) local(path string) string { return state.TrimPrefix(s.prefix, path) }

// Close ends the session. Before it returns, its ephemerals are deleted and its
// watches closed. It waits at most for the session's timeout, after which the
// ensemble ends the session by itself. An error means that the session and its
// ephemerals may live on until then, because no leader was reached, the member
// has stopped, or a listener has detached the session. You may close twice.
func (s *Session) Close() error {
	if s.guard != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.lease.Timeout)
	defer cancel()
	return public(s.lease.Backend.Close(ctx))
}

// Sessions lists all sessions of the ensemble, by id.
func (m *Member) Sessions(ctx context.Context) ([]SessionInfo, error) {
	if err := m.awaitReadable(ctx, "sessions"); err != nil {
		return nil, err
	}
	var list []SessionInfo
	m.replica.Read(func(t *state.State) { list = sessionsOf(t) })
	return list, nil
}

func sessionsOf(st *state.State) (list []SessionInfo) {
	st.EachSession(func(s *state.Session) bool {
		list = append(list, SessionInfo{
			ID: s.ID, Name: s.Name, Member: s.Member, Timeout: time.Duration(s.Timeout) * time.Millisecond,
			Created: time.UnixMilli(s.Created), Ephemerals: int(st.OwnedBy(s.ID)), Killed: s.Killed,
		})
		return true
	})
	return list
}

// Ephemerals lists the ephemerals of a session, on whatever member it is, by
// path. Error: [ErrUnknownSession].
func (m *Member) Ephemerals(ctx context.Context, id SessionID) (paths []string, err error) {
	if err := m.awaitReadable(ctx, "ephemerals"); err != nil {
		return nil, err
	}
	m.replica.Read(func(t *state.State) {
		if t.Session(id) == nil {
			err = &Error{Op: "ephemerals", Code: ErrUnknownSession}
		}
		t.EphemeralsOf(id, func(path string) { paths = append(paths, path) })
	})
	return paths, err
}

// KillSession ends a session from outside. Its heartbeats are no longer
// acknowledged, so its owner is suspended, and the session expires a full
// timeout after the last one that was. So the holder of a lock notices before
// another session gets it. Error: [ErrUnknownSession].
func (m *Member) KillSession(ctx context.Context, id SessionID) error {
	const op = "kill session"
	return m.adminCall(ctx, op, "", func() error {
		out, err := m.ensemble.Writes.Request(ctx, op, &state.Request{Kind: state.ReqKill, Session: id})
		if out.Code != 0 {
			err = &zkerr.Error{Op: op, Code: ErrUnknownSession}
		}
		return err
	}, slog.String("session", id.String()))
}
