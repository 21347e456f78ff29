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

// maxSessions bounds the open sessions of all callers together.
const maxSessions = 10_000

// sessionTable holds the sessions of callers. A session expires when its caller stops using it.
type sessionTable struct {
	mu      sync.Mutex
	open    map[string]*zk.Session
	opening int // the sessions that are being opened, which count towards the limit
	sweep   int // the size of open at which ended sessions are next removed
}

// lookup returns the live session of a key and extends its life.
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

// add stores the session that open returns, under its key. If the table is full,
// it does not call open.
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

// identity returns a key that differs from caller to caller.
func (c Caller) identity() string {
	key := strconv.Quote(c.Name)
	for _, a := range c.Auth {
		key += " " + strconv.Quote(a.Scheme) + ":" + strconv.Quote(string(a.Cred))
	}
	return key
}

// callerSessions opens and finds the sessions of one caller. Its keys in the
// table begin with the caller's identity, so callers never share an entry.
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

// local returns the session that the caller's requests share on this member.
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

// open opens a session that owns ephemerals, and returns it with the secret
// that proves its owner, on every member.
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

// attach returns the session that has a secret. If another member has it, or had
// it until it stopped, it moves here.
func (cs callerSessions) attach(ctx context.Context, secret string) (*zk.Session, error) {
	if s, ok := cs.table.lookup(cs.caller.identity() + " " + secret); ok {
		return s, nil
	}
	return cs.attachAnew(ctx, secret)
}

// attachAnew attaches the session again, which ends its present *zk.Session.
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
		// Attach never shortens a timeout, so the session keeps its own.
		s, err := cs.member.Attach(ctx, zk.SessionID(id), password, cs.config(time.Millisecond))
		return cs.caller.identity() + " " + secret, s, err
	})
}

// renewTimeout bounds how long a renewal waits for a leader.
const renewTimeout = 5 * time.Second

// renewSession has the leader extend a session, and brings this member up to date.
// Every answer that promises a time to live depends on it: a heartbeat that
// only this member has seen is lost if the member stops or is partitioned.
func renewSession(ctx context.Context, s *zk.Session) error {
	ctx, cancel := context.WithTimeout(ctx, min(renewTimeout, s.Timeout()))
	defer cancel()
	if err := s.Listener().Renew(ctx); err != nil {
		return err
	}
	if err := s.Sync(ctx); err != nil {
		return err
	}
	_, err := s.Session(ctx) // it may have ended or moved in what was just applied
	return err
}

// attachAndRenew is attach followed by renewSession.
func (cs callerSessions) attachAndRenew(ctx context.Context, secret string) (*zk.Session, error) {
	for retried := false; ; retried = true {
		s, err := cs.attach(ctx, secret)
		if err == nil {
			err = renewSession(ctx, s)
		}
		// A member that lags learns only now that the session had moved away.
		if retried || !errors.Is(err, zk.ErrSessionMoved) {
			return s, err
		}
	}
}

// attachFunc is attach or attachAndRenew.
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
