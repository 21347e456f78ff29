// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxSessions bounds what callers can have opened at a time.
const maxSessions = 10_000

// sessions holds the sessions of callers. A session expires when its caller stops using it.
type sessions struct {
	mu      sync.Mutex
	open    map[string]*zk.Session
	opening int // how many have room there already
	sweep   int // how many there are when those that have ended are taken out next
}

// lookup returns the live session of a key and extends its life.
func (s *sessions) lookup(key string) (*zk.Session, bool) {
	s.mu.Lock()
	found := s.open[key]
	s.mu.Unlock()
	if found == nil || found.Err() != nil {
		return nil, false
	}
	found.Listener().Touch()
	return found, true
}

// add stores the session that open returns, under its key. Where there is no room for it open is not called.
func (s *sessions) add(open func() (key string, found *zk.Session, err error)) (*zk.Session, error) {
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

func (s *sessions) reserve() error {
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
func (c *call) identity() string {
	key := strconv.Quote(c.caller.Name)
	for _, a := range c.caller.Auth {
		key += " " + strconv.Quote(a.Scheme) + ":" + strconv.Quote(string(a.Cred))
	}
	return key
}

func (c *call) sessionConfig(timeout time.Duration) zk.SessionConfig {
	name := "http " + c.caller.Name
	return zk.SessionConfig{
		Name: strings.ToValidUTF8(name[:min(len(name), 200)], ""), Auth: c.caller.Auth, Timeout: timeout,
		External: true,
	}
}

// session is under what the caller reads and changes znodes. The ensemble does not know of it, so it costs no write. With the
// header Zk-Session it is that one.
func (c *call) session() (*zk.Session, error) {
	if token := c.r.Header.Get("Zk-Session"); token != "" {
		return c.attachSession(token)
	}
	key := c.identity()
	if s, ok := c.h.sessions.lookup(key); ok {
		return s, nil
	}
	return c.h.sessions.add(func() (string, *zk.Session, error) {
		s, err := c.h.Member.LocalSession(c.sessionConfig(0))
		return key, s, err
	})
}

// newSession opens a session that owns ephemerals, and returns it with the secret that proves its owner, on every member.
func (c *call) newSession(ctx context.Context, timeout time.Duration) (s *zk.Session, secret string, err error) {
	s, err = c.h.sessions.add(func() (string, *zk.Session, error) {
		s, err := c.h.Member.NewSession(ctx, c.sessionConfig(timeout))
		if err == nil {
			secret = fmt.Sprintf("%x-%x", uint64(s.ID()), s.Listener().Password())
		}
		return c.identity() + " " + secret, s, err
	})
	return s, secret, err
}

var errNoSecret = &zk.Error{
	Op: "session", Code: zk.ErrBadArguments, Err: fmt.Errorf("the header has no session of ours"),
}

// attachSession returns the session that a secret is for. If another member has it, or had it until it stopped, it moves here.
func (c *call) attachSession(secret string) (*zk.Session, error) {
	key := c.identity() + " " + secret
	if s, ok := c.h.sessions.lookup(key); ok {
		return s, nil
	}
	first, second, _ := strings.Cut(secret, "-")
	id, err := strconv.ParseUint(first, 16, 64)
	password, no := hex.DecodeString(second)
	if err != nil || no != nil || len(password) == 0 {
		return nil, errNoSecret
	}
	return c.h.sessions.add(func() (string, *zk.Session, error) {
		ctx, cancel := context.WithTimeout(c.r.Context(), leaderTimeout)
		defer cancel()
		// Attach never shortens a timeout, so the session keeps its own.
		s, err := c.h.Member.Attach(ctx, zk.SessionID(id), password, c.sessionConfig(time.Millisecond))
		return key, s, err
	})
}

// renewTimeout bounds how long a renewal waits for a leader.
const renewTimeout = 5 * time.Second

// renewSession has the leader extend a session, and brings this member up to date.
// Every answer that promises a time to live depends on it: a heartbeat that
// only this member has seen is lost if the member stops or is partitioned.
func (c *call) renewSession(s *zk.Session) error {
	ctx, cancel := context.WithTimeout(c.r.Context(), min(renewTimeout, s.Timeout()))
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

// attachAndRenew is attachSession followed by renewSession.
func (c *call) attachAndRenew(secret string) (*zk.Session, error) {
	for retried := false; ; retried = true {
		s, err := c.attachSession(secret)
		if err == nil {
			err = c.renewSession(s)
		}
		// A member that lags learns only now that the session had moved away.
		if retried || !errors.Is(err, zk.ErrSessionMoved) {
			return s, err
		}
	}
}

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

// sessionJSON is a session as callers see it.
type sessionJSON struct {
	ID         string    `json:"id"`
	Name       string    `json:"name"`
	Member     string    `json:"member"`
	TimeoutMs  int64     `json:"timeoutMs"`
	Created    time.Time `json:"created"`
	Ephemerals int       `json:"ephemerals"`
	Ending     bool      `json:"ending,omitempty"`
}

func showSession(i zk.SessionInfo) sessionJSON {
	return sessionJSON{
		i.ID.String(), i.Name, i.Member, i.Timeout.Milliseconds(), i.Created.UTC(), i.Ephemerals, i.Killed,
	}
}

func (c *call) listSessions() error {
	limit, err := c.number("limit", 500, 10_000)
	if err != nil {
		return err
	}
	list, err := c.h.Member.Sessions(c.r.Context())
	if err != nil {
		return err
	}
	rest := list
	if text := c.query.Get("after"); text != "" {
		after, err := parseSessionID("after", text)
		if err != nil {
			return err
		}
		// The list is sorted by id, so the place is there even if that session has ended.
		rest = list[sort.Search(len(list), func(i int) bool { return list[i].ID > after }):]
	}
	match := c.query.Get("match")
	answer := struct {
		Sessions []sessionJSON `json:"sessions"`
		Total    int           `json:"total"`
		Next     string        `json:"next,omitempty"`
	}{Sessions: []sessionJSON{}, Total: len(list)}
	for _, i := range rest {
		if match != "" && !strings.Contains(i.ID.String()+" "+i.Name+" "+i.Member, match) {
			continue
		}
		if len(answer.Sessions) == limit {
			answer.Next = answer.Sessions[limit-1].ID
			break
		}
		answer.Sessions = append(answer.Sessions, showSession(i))
	}
	return c.writeJSON(http.StatusOK, answer)
}

func (c *call) sessionID() (zk.SessionID, error) {
	return parseSessionID("the last name", c.argument())
}

func parseSessionID(name, text string) (zk.SessionID, error) {
	id, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 64)
	if err != nil {
		return 0, badRequest(name + " is the id of a session, a hexadecimal number")
	}
	return zk.SessionID(id), nil
}

// maxHeld bounds how many ephemerals and watches of a session are listed.
const maxHeld = 1000

// getSession lists what a session holds: its ephemerals, and, on the member that has it, its watches.
func (c *call) getSession() error {
	id, err := c.sessionID()
	if err != nil {
		return err
	}
	ctx, m := c.r.Context(), c.h.Member
	list, err := m.Sessions(ctx)
	if err != nil {
		return err
	}
	answer := struct {
		sessionJSON
		Paths   []string `json:"paths"`
		Watches []string `json:"watches"`
	}{Paths: []string{}, Watches: []string{}}
	for _, i := range list {
		if i.ID == id {
			answer.sessionJSON = showSession(i)
		}
	}
	paths, err := m.Ephemerals(ctx, id)
	if err != nil {
		return err
	}
	s, err := c.session()
	if err != nil {
		return err
	}
	for _, path := range paths {
		if len(answer.Paths) < maxHeld && c.canSee(s, path) {
			answer.Paths = append(answer.Paths, path)
		}
	}
	if m.Stats().Watches <= 100*maxHeld { // to list them all takes time and memory
		watches, err := m.Watches(ctx)
		if err != nil {
			return err
		}
		last := ""
		for _, w := range watches {
			if w.Session == id && w.Path != last && len(answer.Watches) < maxHeld && c.canSee(s, w.Path) {
				answer.Watches, last = append(answer.Watches, w.Path), w.Path
			}
		}
	}
	return c.writeJSON(http.StatusOK, answer)
}

// canSee reports whether the caller may know that there is such a path: by listing what is above it.
func (c *call) canSee(s *zk.Session, path string) bool {
	if c.caller.Access == Operate {
		return true
	}
	for path != "/" {
		path = path[:max(strings.LastIndexByte(path, '/'), 1)]
		if err := s.Listener().Allowed(c.r.Context(), path, zk.PermRead); err != nil && zk.CodeOf(err) != zk.ErrNoNode {
			return false
		}
	}
	return true
}

func (c *call) openSession() error {
	timeout, err := c.duration("ttl", 30*time.Second)
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	s, secret, err := c.newSession(c.r.Context(), timeout)
	if err != nil {
		return err
	}
	c.reconfirm = func(c *call) error {
		_, err := c.attachAndRenew(secret)
		return err
	}
	c.w.Header().Set("Location", "sessions/"+s.ID().String())
	return c.writeJSON(http.StatusCreated, map[string]any{
		"id": s.ID().String(), "session": secret, "ttlMs": s.Timeout().Milliseconds(),
	})
}

// renewOwnSession renews the caller's session.
func (c *call) renewOwnSession() error {
	c.reconfirm = func(c *call) error {
		_, err := c.findOwnSession(c.attachAndRenew)
		return err
	}
	s, err := c.findOwnSession(c.attachAndRenew)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, map[string]any{"id": s.ID().String(), "ttlMs": s.Timeout().Milliseconds()})
}

// findOwnSession is the session of the path, which the header Zk-Session has to prove.
func (c *call) findOwnSession(find func(secret string) (*zk.Session, error)) (*zk.Session, error) {
	id, err := c.sessionID()
	if err != nil {
		return nil, err
	}
	secret := c.r.Header.Get("Zk-Session")
	if secret == "" {
		return nil, badRequest("the header Zk-Session has to say whose session it is")
	}
	s, err := find(secret)
	if err == nil && s.ID() != id {
		return nil, badRequest("the header Zk-Session is of another session")
	}
	return s, err
}

// endSession closes the caller's own session, or, without proof that it is, kills it, which only an operator may do.
func (c *call) endSession() error {
	if c.r.Header.Get("Zk-Session") != "" {
		s, err := c.findOwnSession(c.attachSession)
		if err == nil {
			err = closeSession(c.r.Context(), s)
		}
		return c.writeNoContent(err)
	}
	if c.caller.Access < Operate {
		return errNotOperator
	}
	id, err := c.sessionID()
	if err != nil {
		return err
	}
	return c.writeNoContent(c.h.Member.KillSession(c.r.Context(), id))
}

var errNotOperator = reject(http.StatusForbidden, "ReadOnly",
	"to end the session of another takes the access operate; to end one's own, the header Zk-Session")
