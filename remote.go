// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/remote"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Remote gives sessions to a process that is not a member: a command-line tool,
// a cron job, or one of thousands of workers. Get one from wire.Open. It needs
// no port, disk or vote, and holds no copy of the tree. It is a [SessionSource],
// so all recipes take it. It is safe for concurrent use.
//
// Each session has a connection to one member, and moves to another by itself.
// A write takes effect exactly once across such moves. The session's lease ends
// before the ensemble can expire it, so the holder of a lock is the first to
// know that it has lost it.
//
// These are the differences from a member's session. Each read is a round trip,
// and waits while there is no connection. A move ends open Views with an error
// that matches [ErrViewExpired] and [ErrUnavailable]; recipes then read again. A
// watch that may have missed a change during a move gets an [EventOverflow].
// [Session.Member] returns nil.
//
// A feed is Stale while the session has no lease, and the methods of
// [Session.Listener] fail with [ErrUnimplemented]. Heartbeats are sent ahead of
// large values, so at the default timeout a lock survives a long transfer on a
// link of 20 kB/s or more. Other calls wait behind the value.
//
// A Remote belongs to the ensemble of its first session. It skips and logs an
// address that leads to another. Only if all addresses do, or most for a minute
// while the rest are silent, do its sessions end, and new ones open there. An
// address does not count while the lookup that led to it fails. A session also
// ends if its ensemble was put back to a copy that lacks what it has seen. In
// both cases its calls fail with an error that matches [ErrSessionExpired] and
// [ErrOtherHistory].
type Remote struct {
	_       noCopy
	cfg     RemoteConfig
	home    remote.Home
	life    context.Context
	stop    context.CancelCauseFunc
	shared  sharedSession
	opening sync.WaitGroup // calls of NewSession

	mu       sync.Mutex // guards the fields below
	sessions []*Session
	current  *remote.Session // of the shared session
}

var _ SessionSource = (*Remote)(nil)

// RemoteConfig says how [OpenRemote] reaches the members.
type RemoteConfig struct {
	// Servers returns the members' addresses. A session calls it again when it has
	// tried them all. If it fails or returns none, the last addresses are used.
	Servers func(ctx context.Context) ([]string, error)

	// ServersOnly keeps the client to the addresses of Servers. Otherwise, when
	// they all fail, it also tries those that members have set with
	// Member.SetClientAddr.
	ServersOnly bool

	// Dial returns a connection whose other end is passed to Member.ServeSession.
	// An error with a Code is a refusal, and is logged. A session that is not open
	// yet fails with it, unless it is ErrThrottled.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// GetAuth returns digests that can change, in addition to those of Session; nil
	// for none. Each session calls it before each Dial, so calls can be concurrent.
	// It must return when ctx is canceled. If it fails, a session that is open uses
	// its last result, and for others it counts as an error of Dial.
	GetAuth func(ctx context.Context) ([]Auth, error)

	// Session describes the shared session. The others get its Auth too, and its
	// Timeout as their default.
	Session SessionConfig

	// Chroot is the prefix of all sessions' paths, as in Session.Sub; "" for none.
	Chroot string

	// Logger is as in Config.
	Logger *slog.Logger
}

// OpenRemote is wire.Open for a listener or a network of your own. It returns
// once the shared session is open, and ctx bounds only that. Errors: those of
// [Remote.NewSession].
func OpenRemote(ctx context.Context, cfg RemoteConfig) (*Remote, error) {
	if cfg.Servers == nil || cfg.Dial == nil {
		return nil, reject("open", "", ErrBadArguments, "Servers or Dial is nil")
	}
	if why := state.BadPath(cmp.Or(cfg.Chroot, "/")); why != "" {
		return nil, reject("open", cfg.Chroot, ErrBadArguments, why)
	}
	cfg.Session.Auth = cloneAuth(cfg.Session.Auth)
	cfg.Logger = logging.Quiet(cfg.Logger)
	r := &Remote{cfg: cfg, home: remote.Home{Log: cfg.Logger}}
	r.life, r.stop = context.WithCancelCause(context.Background())
	if _, err := r.Session(ctx); err != nil {
		r.stop(ErrClosed)
		logging.Flush(cfg.Logger)
		return nil, err
	}
	return r, nil
}

// Session returns the session that all parts of the program share. If the last
// one has ended, it opens a new one. That goes on for as long as any caller
// waits for it. Do not close the session.
func (r *Remote) Session(ctx context.Context) (*Session, error) {
	if r == nil {
		return nil, reject("session", "", ErrBadArguments, "nil Remote")
	}
	return r.shared.get(ctx, r.life.Done(), r.openShared, r.explainWait)
}

// explainWait says why another call has not opened the shared session yet. The
// reason is only text, because the caller's error is that of its context.
func (r *Remote) explainWait(ctx context.Context) error {
	if why := r.home.Status().Err; why != nil {
		return fmt.Errorf("%w; the last attempt to connect: %s", wait.Cause(ctx), why.Error())
	}
	return wait.Cause(ctx)
}

func (r *Remote) openShared(ctx context.Context) (*Session, error) {
	cfg := r.cfg.Session
	cfg.Auth = nil // NewSession adds it
	s, err := r.NewSession(ctx, cfg)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.current = s.lease.Backend.(*remote.Session)
	}
	return s, err
}

// RemoteStatus says how a Remote reaches its ensemble.
type RemoteStatus struct {
	// Server is the address that the shared session is connected to, or "" while
	// it has no connection.
	Server string

	// Known has the addresses that the client would try, sorted: those of Servers,
	// and up to 16 that it has learned from the ensemble.
	Known []string

	// LastError says why a connection of any session, or an attempt to make one,
	// failed last, and LastErrorAt when. They stay after a new connection is made.
	// A refusal matches its Code, such as ErrAuthFailed or ErrThrottled.
	LastError   error
	LastErrorAt time.Time
}

// Status returns what the client knows now. It does not block.
func (r *Remote) Status() RemoteStatus {
	found := r.home.Status()
	st := RemoteStatus{Known: slices.Clone(found.Servers), LastError: public(found.Err), LastErrorAt: found.FailedAt}
	if !r.cfg.ServersOnly {
		st.Known = append(st.Known, found.Members...)
	}
	slices.Sort(st.Known)
	st.Known = slices.Compact(st.Known)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != nil {
		st.Server = r.current.Server()
	}
	return st
}

func (r *Remote) dialer() remote.Dialer {
	d := remote.Dialer{Servers: r.cfg.Servers, Dial: r.cfg.Dial, ServersOnly: r.cfg.ServersOnly}
	if r.cfg.GetAuth != nil {
		d.Auth = func(ctx context.Context) ([]session.Auth, error) {
			auth, err := r.cfg.GetAuth(ctx)
			return internalAuth(auth), err
		}
	}
	return d
}

// NewSession opens a session of its own, on a connection of its own. cfg.Auth
// may only have digests, and External and Events must not be set. A member
// lowers MaxEphemerals and MaxWatches to its own limits.
//
// Errors: [ErrUnavailable] if ctx is canceled first, with [ErrThrottled] if the
// member had too many connections. [ErrUnimplemented] until all members run a
// release that has remote sessions. [ErrAuthFailed], [ErrBadArguments], [ErrTooLarge],
// [ErrClosed].
func (r *Remote) NewSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	if ctx == nil {
		return nil, badContext("new session")
	}
	r.mu.Lock()
	if r.life.Err() != nil {
		r.mu.Unlock()
		return nil, &Error{Op: "new session", Code: ErrClosed}
	}
	r.opening.Add(1)
	r.mu.Unlock()
	defer r.opening.Done()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.life, cancel)()
	cfg.Timeout, cfg.Auth = cmp.Or(cfg.Timeout, r.cfg.Session.Timeout), slices.Concat(r.cfg.Session.Auth, cfg.Auth)
	backend, err := remote.Open(ctx, r.dialer(), &r.home, cfg.internal())
	switch {
	case err != nil && r.life.Err() != nil:
		return nil, &Error{Op: "new session", Code: ErrClosed}
	case err != nil:
		return nil, public(err)
	case cfg.Timeout != 0 && backend.Timeout != cfg.Timeout.Truncate(time.Millisecond):
		backend.Log.Warn("session timeout changed to fit the member's MinTimeout and MaxTimeout",
			"asked", cfg.Timeout, "given", backend.Timeout)
	}
	s := (&Session{lease: &backend.Lease}).Sub(r.cfg.Chroot)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sessions = append(slices.DeleteFunc(r.sessions, func(s *Session) bool { return s.Err() != nil }), s)
	return s, nil
}

// Close closes all sessions, which releases their locks and deletes their
// ephemerals. It waits at most for their timeout. An error means that a session
// may live on until then. It is idempotent.
func (r *Remote) Close() error {
	defer logging.Flush(r.cfg.Logger)
	r.mu.Lock()
	r.stop(ErrClosed)
	r.mu.Unlock()
	r.opening.Wait()
	r.mu.Lock()
	sessions := r.sessions
	r.mu.Unlock()
	errs := make([]error, len(sessions))
	var closing sync.WaitGroup
	for i, s := range sessions {
		closing.Go(func() { errs[i] = s.Close() })
	}
	closing.Wait()
	return errors.Join(errs...)
}
