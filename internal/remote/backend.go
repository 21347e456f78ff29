// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/zkerr"
)

// Session is the session.Backend in a process that is not a member. Each read is
// a request to the member that hosts the session. Its Link hides the changes of
// that member.
type Session struct {
	session.Lease
	link  *Link
	clock hostclock.Clock

	suspended, overflowed logging.Limit // of the warnings

	watchMu   sync.Mutex                 // guards watches, and the receivers in it
	watches   map[*watch.Receiver]*Watch // nil once the session is over
	lifetimes *watch.Lifetimes
}

var _ session.Backend = (*Session)(nil)

// Open opens a session on one of the members of home, which d reaches.
func Open(ctx context.Context, d Dialer, home *Home, cfg session.Config) (*Session, error) {
	const op = "new session"
	hello, err := helloOf(op, &cfg)
	if err != nil {
		return nil, err
	}
	s := &Session{watches: map[*watch.Receiver]*Watch{}}
	s.lifetimes = watch.NewLifetimes(&s.watchMu, s.unwatchLocked)
	s.link = NewLink(d, home, (*linkOwner)(s))
	s.clock.Start(time.Now)
	err = s.link.Open(ctx, hello, func(w *Welcome, lease time.Time) {
		s.Grant(session.Terms{
			ID: w.Session, Timeout: w.Timeout, Margin: w.Margin, Limits: w.Limits, MaxFeeds: maxWaits,
			Ensemble: w.Ensemble.ID, Backend: s, Clock: &s.clock, Log: home.Log,
		}, w.Identities, lease)
		s.StartTimer()
	})
	if err != nil {
		return nil, s.wrap(session.Target{Op: op}, err)
	}
	return s, nil
}

// helloOf returns the Hello that opens a session, if a client may ask for that.
func helloOf(op string, cfg *session.Config) (Hello, error) {
	if cfg.External || cfg.Events != nil {
		return Hello{}, zkerr.Reject(op, "", state.ErrBadArguments, "External and Events are for a member's listeners")
	}
	hello := Hello{
		Timeout: cfg.Timeout, Name: cfg.Name,
		MaxEphemerals: min(cfg.MaxEphemerals, math.MaxInt32), MaxWatches: min(cfg.MaxWatches, math.MaxInt32),
	}
	if err := hello.addDigests(op, cfg.Auth); err != nil {
		return Hello{}, err
	}
	return hello, cfg.Check(op)
}

// addDigests adds identities to h, if a client may claim them.
func (h *Hello) addDigests(op string, auth []session.Auth) error {
	for _, a := range auth {
		if a.Scheme != state.SchemeDigest {
			return zkerr.Reject(op, "", state.ErrAuthFailed,
				"a client cannot claim an identity of the scheme "+a.Scheme)
		}
		h.Digests = append(h.Digests, string(a.Cred))
	}
	if size := len((&Hello{Digests: h.Digests}).Append(nil)) + helloBytes; size > MaxHello {
		return zkerr.TooLarge(op, "", "credentials of %d bytes, at most %d are allowed", size, MaxHello)
	}
	return nil
}

// helloBytes is the most that a Hello takes besides its digests.
const helloBytes = state.MaxSessionName + 192

// linkOwner is a Session as its Link sees it.
type linkOwner Session

// Renewing lets the lease notice a clock jump before the mark moves past it.
func (o *linkOwner) Renewing() {
	now := o.clock.Now()
	o.State()
	o.clock.Mark(now)
}

// Renewed ignores a lease that was asked for before a clock jump, because the
// monotonic clock may have stood still since.
func (o *linkOwner) Renewed(deadline time.Time) {
	if o.clock.Jump(o.Margin) == hostclock.None && !o.Closing() {
		o.Extend(deadline)
	}
}

// Attached follows new credentials.
func (o *linkOwner) Attached(ids []state.Identity) { o.SetIdentities(ids) }

// Ended ends the watches, and then the lease.
func (o *linkOwner) Ended(cause error) {
	why := state.ErrSessionExpired
	if o.Closing() {
		why, cause = state.ErrClosed, nil
	}
	o.watchMu.Lock()
	for r := range o.watches {
		r.Finish(&watch.Event{Type: watch.EventSession, Expired: why == state.ErrSessionExpired})
	}
	o.watches = nil
	o.watchMu.Unlock()
	o.Finish(why, cause)
}

// Now implements session.Backend.
func (s *Session) Now() time.Time { return s.link.Now() }

// LastZxid implements session.Backend.
func (s *Session) LastZxid() state.Zxid { return s.link.Zxid() }

// Stale implements session.Backend.
func (s *Session) Stale() bool { return s.link.Stale() }

// Failure implements session.Backend. A client never stops by itself.
func (s *Session) Failure() error { return nil }

// RenewNow implements session.Backend.
func (s *Session) RenewNow(hostclock.Jump) { s.link.RenewNow() }

// ReportSuspended implements session.Backend.
func (s *Session) ReportSuspended() {
	if quiet, ok := s.suspended.Allow(); ok && !s.Closing() {
		args := []any{"session", s.ID, "more", quiet}
		if _, failure := s.link.Connection(); failure != nil {
			args = append(args, "err", failure)
		}
		s.Log.Warn("session suspended: no member has renewed its lease in time", args...)
	}
}

// Server returns the address of the member that hosts the session, or "".
func (s *Session) Server() string {
	server, _ := s.link.Connection()
	return server
}

// Close implements session.Backend.
func (s *Session) Close(ctx context.Context) error {
	s.MarkClosing()
	s.Release()
	if !s.link.Close(ctx) {
		return s.CloseUnconfirmed(&zkerr.Error{Op: "close session", Code: state.ErrUnavailable, MaybeApplied: true})
	}
	return nil
}

// Submit implements session.Backend.
func (s *Session) Submit(ctx context.Context, t session.Txn, late func(state.Outcome, error)) (state.Outcome, error) {
	at := session.Target{Op: t.Op, Path: t.Path}
	var wrapped func(state.Outcome, error)
	if late != nil {
		wrapped = func(out state.Outcome, err error) { late(out, s.wrap(at, err)) }
	}
	out, err := s.link.Write(ctx, t.Steps, t.Guards, wrapped)
	return out, s.wrap(at, err)
}

// AwaitTurn implements session.Backend.
func (s *Session) AwaitTurn(ctx context.Context, at session.Target) error {
	_, err := s.call(ctx, at, Request{Kind: KindTurn}, nil)
	return err
}

// wrap turns an error of the Link into that of a call.
func (s *Session) wrap(at session.Target, err error) error {
	e, ok := err.(*zkerr.Error)
	if !ok {
		return err
	}
	code := e.Code
	if code == state.ErrSessionExpired && s.Closing() {
		code = state.ErrClosed
	}
	return &zkerr.Error{Op: at.Op, Path: at.Path, Code: code, MaybeApplied: e.MaybeApplied, Err: e.Err}
}
