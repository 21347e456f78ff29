// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"fmt"
	"net/http"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

// sessionJSON is the JSON description of a session.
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

func listSessions(c *call) error {
	limit, err := c.number("limit", 500, 10_000)
	if err != nil {
		return err
	}
	list, err := c.h.Member.Sessions(c.r.Context())
	if err != nil {
		return err
	}
	match := c.query.Get("match")
	list = slices.DeleteFunc(list, func(i zk.SessionInfo) bool {
		return match != "" && !strings.Contains(i.ID.String()+" "+i.Name+" "+i.Member, match)
	})
	rest := list
	if text := c.query.Get("after"); text != "" {
		after, err := parseSessionID("after", text)
		if err != nil {
			return err
		}
		// The list is sorted by ID, so the search finds the start of the page
		// even if the session that ?after= names has ended.
		rest = list[sort.Search(len(list), func(i int) bool { return list[i].ID > after }):]
	}
	answer := struct {
		Sessions []sessionJSON `json:"sessions"`
		Total    int           `json:"total"`
		Next     string        `json:"next,omitempty"`
	}{Sessions: []sessionJSON{}, Total: len(list)}
	for _, i := range rest {
		if len(answer.Sessions) == limit {
			answer.Next = answer.Sessions[limit-1].ID
			break
		}
		answer.Sessions = append(answer.Sessions, showSession(i))
	}
	return c.writeJSON(http.StatusOK, answer)
}

func readSessionID(c *call) (zk.SessionID, error) {
	return parseSessionID("the last name", c.argument())
}

func parseSessionID(name, text string) (zk.SessionID, error) {
	id, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 64)
	if err != nil {
		return 0, badRequest(name + " is the id of a session, a hexadecimal number")
	}
	return zk.SessionID(id), nil
}

// maxHeld is the maximum number of ephemeral znodes, and of watches, that
// getSession lists.
const maxHeld = 1000

// getSession responds with a description of one session and the paths of its
// ephemeral znodes. If the session is on this member, the response also lists
// its watches.
func getSession(c *call) error {
	id, err := readSessionID(c)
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
		if len(answer.Paths) < maxHeld && canSee(c, s, path) {
			answer.Paths = append(answer.Paths, path)
		}
	}
	if m.Stats().Watches <= 100*maxHeld { // with more watches, listing them takes too much time and memory
		watches, err := m.Watches(ctx)
		if err != nil {
			return err
		}
		last := ""
		for _, w := range watches {
			if w.Session == id && w.Path != last && len(answer.Watches) < maxHeld && canSee(c, s, w.Path) {
				answer.Watches, last = append(answer.Watches, w.Path), w.Path
			}
		}
	}
	return c.writeJSON(http.StatusOK, answer)
}

// canSee reports whether the caller may learn that path exists. An operator
// always may. Any other caller needs permission to list the children of every
// ancestor of path.
func canSee(c *call, s *zk.Session, path string) bool {
	if c.caller.Access == Operate {
		return true
	}
	for path != "/" {
		path = zkpath.Parent(path)
		if err := s.Listener().Allowed(c.r.Context(), path, zk.PermRead); err != nil && zk.CodeOf(err) != zk.ErrNoNode {
			return false
		}
	}
	return true
}

// sessionTimeout returns the timeout for the session of a request that takes
// ?ttl=. The member shortens the default if necessary.
func (c *call) sessionTimeout() (time.Duration, error) {
	if c.query.Get("ttl") == "" {
		return 30 * time.Second, nil
	}
	ttl, err := c.duration("ttl", 0)
	if err != nil {
		return 0, err
	}
	return ttl, c.checkTimeout("ttl", ttl)
}

// checkTimeout rejects a session timeout, from the named parameter, that the
// member would shorten. The caller would otherwise rely on a lock or an
// ephemeral znode for longer than it lasts.
func (c *call) checkTimeout(name string, timeout time.Duration) error {
	if _, most := c.h.Member.SessionTimeouts(); timeout > most {
		return badRequest(fmt.Sprintf("%s is at most %gs: ask for less and renew in time, or raise "+
			"zk.Config.MaxTimeout (--max-session-timeout of zkctl serve)", name, most.Seconds()))
	}
	return nil
}

func openSession(c *call) error {
	timeout, err := c.sessionTimeout()
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	s, secret, err := c.sessions().open(c.r.Context(), timeout)
	if err != nil {
		return err
	}
	c.reconfirm = func(c *call) error {
		_, err := c.sessions().attachAndRenew(c.r.Context(), secret)
		return err
	}
	c.w.Header().Set("Location", "sessions/"+s.ID().String())
	return c.writeJSON(http.StatusCreated, map[string]any{
		"id": s.ID().String(), "session": secret, "ttlMs": s.Timeout().Milliseconds(),
	})
}

// renewOwnSession renews a session that the caller has opened through the API.
func renewOwnSession(c *call) error {
	c.reconfirm = func(c *call) error {
		_, err := findOwnSession(c, c.sessions().attachAndRenew)
		return err
	}
	s, err := findOwnSession(c, c.sessions().attachAndRenew)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, map[string]any{"id": s.ID().String(), "ttlMs": s.Timeout().Milliseconds()})
}

// findOwnSession returns the session whose ID is in the request's path. The
// request's Zk-Session header must contain that session's secret.
func findOwnSession(c *call, attach attachFunc) (*zk.Session, error) {
	id, err := readSessionID(c)
	if err != nil {
		return nil, err
	}
	secret := c.r.Header.Get("Zk-Session")
	if secret == "" {
		return nil, badRequest("the header Zk-Session has to say whose session it is")
	}
	s, err := attach(c.r.Context(), secret)
	if err == nil && s.ID() != id {
		return nil, badRequest("the header Zk-Session is of another session")
	}
	return s, err
}

// endSession ends the session whose ID is in the request's path. If the request
// has the session's secret, endSession closes the session. Otherwise it kills
// the session, which requires Operate access.
func endSession(c *call) error {
	if c.r.Header.Get("Zk-Session") != "" {
		s, err := findOwnSession(c, c.sessions().attach)
		if err == nil {
			err = closeSession(c.r.Context(), s)
		}
		return c.writeNoContent(err)
	}
	if c.caller.Access < Operate {
		return errNotOperator
	}
	id, err := readSessionID(c)
	if err != nil {
		return err
	}
	return c.writeNoContent(c.h.Member.KillSession(c.r.Context(), id))
}

var errNotOperator = reject(http.StatusForbidden, "ReadOnly",
	"to end the session of another takes the access operate; to end one's own, the header Zk-Session")
