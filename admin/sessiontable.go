// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxSessions limits the total number of sessions that the handler keeps open
// for all HTTP callers.
const maxSessions = 10_000

// sessionTable holds the sessions that the handler has opened for HTTP callers.
// A session expires when its caller stops using it.
type sessionTable struct {
	mu      sync.Mutex
	open    map[string]*zk.Session
	opening int // the number of sessions being opened, which count towards maxSessions
	sweep   int // ended sessions are next removed when the table reaches this size
}

// lookup returns the session that is stored under key, unless that session has
// ended. A lookup counts as a heartbeat, and so extends the session's life.
func (s *sessionTable) lookup(key string) (*zk.Session, bool) {
	s.mu.Lock()
	found := s.open[key]
	s.mu.Unlock()
	if found == nil || found.Err() != nil {
		return nil, false
	}
	found.Listener().Touch()
	return found, true
}

// add calls open, and stores the resulting session under the key that open
// returns. If the table is full, add fails without calling open.
func (s *sessionTable) add(open func() (key string, found *zk.Session, err error)) (*zk.Session, error) {
	if err := s.reserve(); err != nil {
		return nil, err
	}
	key, found, err := open()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opening--
	if err == nil {
		s.open[key] = found
	}
	return found, err
}

func (s *sessionTable) reserve() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[string]*zk.Session{}
	}
	if len(s.open)+s.opening >= min(max(s.sweep, 64), maxSessions) {
		for key, one := range s.open {
			if one.Err() != nil {
				delete(s.open, key)
			}
		}
		s.sweep = 2 * len(s.open)
	}
	if len(s.open)+s.opening >= maxSessions {
		return &zk.Error{
			Op: "session", Code: zk.ErrThrottled, Err: fmt.Errorf("at most %d sessions over HTTP", maxSessions),
		}
	}
	s.opening++
	return nil
}

// identity returns a map key that is made of the caller's name and ACL
// identities, so that different callers have different keys.
func (c Caller) identity() string {
	key := strconv.Quote(c.Name)
	for _, a := range c.Auth {
		key += " " + strconv.Quote(a.Scheme) + ":" + strconv.Quote(string(a.Cred))
	}
	return key
}

// callerSessions opens and finds the sessions of one HTTP caller. Its keys in
// the sessionTable begin with the caller's identity, so two callers never share
// an entry.
type callerSessions struct {
	table  *sessionTable
	member *zk.Member
	caller Caller
}

func (cs callerSessions) config(timeout time.Duration) zk.SessionConfig {
	name := "http " + cs.caller.Name
	return zk.SessionConfig{
		Name: strings.ToValidUTF8(name[:min(len(name), 200)], ""), Auth: cs.caller.Auth, Timeout: timeout,
		External: true, Caller: cs.caller.Name,
	}
}

// local returns the session that all of the caller's requests share on this
// member, and opens it if necessary. It is a local session, which means that
// the other members do not know of it.
func (cs callerSessions) local() (*zk.Session, error) {
	key := cs.caller.identity()
	if s, ok := cs.table.lookup(key); ok {
		return s, nil
	}
	return cs.table.add(func() (string, *zk.Session, error) {
		s, err := cs.member.LocalSession(cs.config(0))
		return key, s, err
	})
}

// open opens a session that the whole ensemble knows, and that can therefore
// own ephemeral znodes. It also returns the session's secret, with which the
// caller can prove on any member that it owns the session.
func (cs callerSessions) open(ctx context.Context, timeout time.Duration) (s *zk.Session, secret string, err error) {
	s, err = cs.table.add(func() (string, *zk.Session, error) {
		s, err := cs.member.NewSession(ctx, cs.config(timeout))
		if err == nil {
			secret = fmt.Sprintf("%x-%x", uint64(s.ID()), s.Listener().Password())
		}
		return cs.caller.identity() + " " + secret, s, err
	})
	return s, secret, err
}

var errNoSecret = &zk.Error{
	Op: "session", Code: zk.ErrBadArguments, Err: fmt.Errorf("the header has no session of ours"),
}

// attach returns the session with the given secret. If the session is on
// another member, or was on a member that has stopped, attach moves it to this
// member.
func (cs callerSessions) attach(ctx context.Context, secret string) (*zk.Session, error) {
	if s, ok := cs.table.lookup(cs.caller.identity() + " " + secret); ok {
		return s, nil
	}
	return cs.attachAnew(ctx, secret)
}

// attachAnew attaches the session with the given secret to this member, even if
// it is attached here already. The result is a new *zk.Session, and the
// previous one stops working.
func (cs callerSessions) attachAnew(ctx context.Context, secret string) (*zk.Session, error) {
	first, second, _ := strings.Cut(secret, "-")
	id, err := strconv.ParseUint(first, 16, 64)
	password, no := hex.DecodeString(second)
	if err != nil || no != nil || len(password) == 0 {
		return nil, errNoSecret
	}
	return cs.table.add(func() (string, *zk.Session, error) {
		ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		// Pass a minimal timeout so that the session keeps its current one,
		// because Attach never shortens a timeout.
		s, err := cs.member.Attach(ctx, zk.SessionID(id), password, cs.config(time.Millisecond))
		return cs.caller.identity() + " " + secret, s, err
	})
}

// renewTimeout bounds how long a renewal waits for a leader.
const renewTimeout = 5 * time.Second

// renewSession asks the leader to extend the session's life, and then waits
// until this member is up to date.
//
// Call renewSession before sending any response that tells the HTTP caller how
// long its session will live. An ordinary heartbeat cannot back that promise,
// because it may have reached only this member, and is then lost if this member
// stops or is partitioned.
func renewSession(ctx context.Context, s *zk.Session) error {
	ctx, cancel := context.WithTimeout(ctx, min(renewTimeout, s.Timeout()))
	defer cancel()
	if err := s.Listener().Renew(ctx); err != nil {
		return err
	}
	if err := s.Sync(ctx); err != nil {
		return err
	}
	_, err := s.Session(ctx) // Sync may have revealed that the session has ended or moved
	return err
}

// attachAndRenew calls attach and then renewSession.
func (cs callerSessions) attachAndRenew(ctx context.Context, secret string) (*zk.Session, error) {
	for retried := false; ; retried = true {
		s, err := cs.attach(ctx, secret)
		if err == nil {
			err = renewSession(ctx, s)
		}
		// The session may have moved to another member without this member
		// knowing it yet, if this member is lagging. attach then succeeds, but
		// renewSession fails with ErrSessionMoved. In that case, retry once, so
		// that attach moves the session back to this member.
		if retried || !errors.Is(err, zk.ErrSessionMoved) {
			return s, err
		}
	}
}

// attachFunc is the type of the methods attach and attachAndRenew.
type attachFunc func(ctx context.Context, secret string) (*zk.Session, error)

// withHeartbeats keeps a session alive while fn runs.
func withHeartbeats(ctx context.Context, s *zk.Session, fn func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var touching sync.WaitGroup
	defer touching.Wait()
	defer cancel()
	touching.Go(func() {
		tick := time.NewTicker(s.Timeout() / 4)
		defer tick.Stop()
		for {
			s.Listener().Touch()
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	})
	return fn(ctx)
}
