// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/recipes"
)

// A grant is a lock or a leadership of package recipes. It has a session of its
// own, which lives as long as the caller renews it on any member. Closing that
// session releases the grant.

// grantJSON is the response to a caller that holds a lock or leads.
type grantJSON struct {
	Path string `json:"path"`
	tokenJSON
	Lock  string `json:"lock,omitempty"` // the secret that proves who holds it, for the header Zk-Lock
	TTLMs int64  `json:"ttlMs"`          // the leader keeps it for so long without a renewal
}

// tokenJSON is a fencing token, which strictly increases from holder to holder.
type tokenJSON struct {
	Fencing zk.Token `json:"fencingToken,omitempty"` // in decimal, as Go prints it and $ZK_TOKEN has it
	Token   string   `json:"token,omitempty"`        // the same as a zxid, in hex
}

func showToken(t zk.Token) tokenJSON {
	if t == 0 {
		return tokenJSON{}
	}
	return tokenJSON{t, zk.Zxid(t).String()}
}

// grantKind is the recipe behind a route.
type grantKind struct {
	acquire    func(ctx context.Context, s *zk.Session, path string, data []byte) (*recipes.Held, error)
	contenders func(ctx context.Context, s *zk.Session, path string) ([]recipes.Contender, error)
}

var lockGrant = grantKind{
	acquire: func(ctx context.Context, s *zk.Session, path string, data []byte) (*recipes.Held, error) {
		return (&recipes.Lock{Session: s, Path: path, Data: data}).Acquire(ctx)
	},
	contenders: func(ctx context.Context, s *zk.Session, path string) ([]recipes.Contender, error) {
		return recipes.NewLock(s, path).Contenders(ctx)
	},
}

var electionGrant = grantKind{
	acquire: func(ctx context.Context, s *zk.Session, path string, data []byte) (*recipes.Held, error) {
		l, err := recipes.NewElection(s, path).Campaign(ctx, data)
		if err != nil {
			return nil, err
		}
		return l.Held, nil
	},
	contenders: func(ctx context.Context, s *zk.Session, path string) ([]recipes.Contender, error) {
		return recipes.NewElection(s, path).Candidates(ctx)
	},
}

func takeLock(c *call) error { return acquireGrant(c, lockGrant) }
func campaign(c *call) error { return acquireGrant(c, electionGrant) }

// noWait is the shortest wait, because even a free lock takes a write to acquire.
const noWait = 500 * time.Millisecond

// minOpenTime is how long a session may take to open, however short the wait is.
const minOpenTime = 2 * time.Second

// withdrawTime is how long a contender that gives up waits for the leader to
// confirm that.
const withdrawTime = 2 * time.Second

// acquireGrant waits for a lock or a leadership.
func acquireGrant(c *call, kind grantKind) error {
	path, err := c.path()
	if err != nil {
		return err
	}
	wait, err := c.duration("wait", 0)
	if err != nil {
		return err
	}
	ttl, err := c.duration("ttl", 30*time.Second)
	if err != nil {
		return err
	}
	data, err := c.readBody(maxData)
	if err != nil {
		return err
	}
	if len(data) == 0 {
		data = []byte(c.caller.Name)
	}
	c.clearWriteDeadline()
	began := time.Now()
	serving, stop := c.untilShutdown()
	defer stop()
	opening, cancel := context.WithTimeout(serving, max(wait, minOpenTime))
	defer cancel()
	s, secret, err := c.sessions().open(opening, ttl)
	if err != nil {
		return notGranted(c, err)
	}
	ctx, cancel := context.WithTimeout(serving, max(wait-time.Since(began), noWait))
	defer cancel()
	var held *recipes.Held
	err = withHeartbeats(ctx, s, func(ctx context.Context) (err error) {
		// The member knows the parent's latest ACL, because it has just opened the session.
		held, err = kind.acquire(ctx, s.WithACL(zk.ACL{Scheme: layout.ACLForLock}), path, data)
		return err
	})
	c.reconfirm = func(c *call) error { return confirmHolder(c, path, secret) }
	if err == nil {
		// The recipe would release the lock when this member's lease ends, a little
		// before the caller's time is over. Attach again, so that the recipe cannot
		// release the lock.
		var anew *zk.Session
		if anew, err = c.sessions().attachAnew(context.WithoutCancel(serving), secret); err == nil {
			s = anew
		}
	}
	if err == nil {
		// The last heartbeat may be old after a wait, and ttlMs counts from now.
		err = c.reconfirm(c)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), withdrawTime)
		defer cancel()
		unconfirmed := closeSession(ctx, s)
		switch {
		case !errors.Is(err, recipes.ErrNotAcquired) || c.serving.Err() != nil:
			return notGranted(c, err)
		case unconfirmed != nil: // without a leader this member cannot know the holder
			return notGranted(c, unconfirmed)
		}
		return heldError(c, kind, path)
	}
	return c.writeJSON(http.StatusOK, grantJSON{
		path, showToken(held.Token()), secret, s.Timeout().Milliseconds(),
	})
}

// notGranted is the error of a request for a grant. Its outcome is never
// unknown: without the secret the caller holds nothing, and may try again.
func notGranted(c *call, err error) error {
	if c.serving.Err() != nil {
		return errShutdown
	}
	p := problemOf(err)
	p.MaybeApplied = false
	return p
}

// heldError is the error for a caller that did not get the grant. It names the holder.
func heldError(c *call, kind grantKind, path string) error {
	p := &problem{Title: "held by another", Status: http.StatusConflict, Code: "Held", Path: path}
	if s, err := c.session(); err == nil {
		if list, _ := kind.contenders(c.r.Context(), s, path); len(list) > 0 {
			data := list[0].Data[:min(len(list[0].Data), maxContenderData)]
			data = bytes.ToValidUTF8(data, []byte("\uFFFD"))
			p.Detail = fmt.Sprintf("session %v holds it: %s", list[0].Session, data)
		}
	}
	return p
}

// confirmHolder renews a session, and checks that it still holds path.
func confirmHolder(c *call, path, secret string) error {
	s, err := c.sessions().attachAndRenew(c.r.Context(), secret)
	if err == nil {
		_, err = fencingToken(c.r.Context(), s, path)
	}
	return err
}

// findGrant returns the session of the grant that the caller holds at the path,
// and its fencing token.
func findGrant(c *call, attach attachFunc) (s *zk.Session, grant grantJSON, err error) {
	if grant.Path, err = c.path(); err != nil {
		return nil, grant, err
	}
	secret := c.r.Header.Get("Zk-Lock")
	if secret == "" {
		return nil, grant, badRequest("the header Zk-Lock has to say who holds it: it is what POST has " +
			"answered as lock")
	}
	if s, err = attach(c.r.Context(), secret); err != nil {
		return nil, grant, err
	}
	grant.TTLMs = s.Timeout().Milliseconds()
	grant.tokenJSON, err = fencingToken(c.r.Context(), s, grant.Path)
	return s, grant, err
}

// fencingToken returns the session's token if the recipe at path has it as its
// holder. It tries locks and elections, because the routes of both accept a
// session's secret.
func fencingToken(ctx context.Context, s *zk.Session, path string) (tokenJSON, error) {
	for _, kind := range [...]grantKind{lockGrant, electionGrant} {
		list, err := kind.contenders(ctx, s, path)
		if err != nil {
			return tokenJSON{}, err
		}
		if len(list) > 0 && list[0].Session == s.ID() {
			return showToken(list[0].Token), nil
		}
	}
	return tokenJSON{}, reject(http.StatusGone, "Lost", "somebody has taken it away")
}

// renewGrant renews the caller's lock or leadership.
func renewGrant(c *call) error {
	c.reconfirm = func(c *call) error {
		_, _, err := findGrant(c, c.sessions().attachAndRenew)
		return err
	}
	_, grant, err := findGrant(c, c.sessions().attachAndRenew)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, grant)
}

func releaseGrant(c *call) error {
	s, _, err := findGrant(c, c.sessions().attach)
	if err == nil {
		err = closeSession(c.r.Context(), s)
	}
	return c.writeNoContent(err)
}
