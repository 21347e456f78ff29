// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/hosted"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

const helloTimeout = 10 * time.Second

// handshake reads the Hello, opens or attaches the session, and sends the Welcome.
func (c *server) handshake(m *hosted.Manager, known session.Config) error {
	c.conn.SetTimeout(helloTimeout)
	b, err := c.conn.Read(MaxHello)
	if err != nil {
		return err
	}
	hello, err := ReadHello(b)
	switch {
	case errors.Is(err, ErrVersion):
		err = &zkerr.Error{Op: "new session", Code: state.ErrUnimplemented, Err: err}
	case err != nil:
		return err
	default:
		c.s, err = c.host(m, &hello, known)
	}
	ours := Ensemble{Format: m.Replica.Format()}
	ours.ID, _ = m.Replica.ClusterID() // known after a success, and after ErrClusterMismatch
	if err != nil {
		code := state.CodeOf(err)
		if code == state.ErrSessionExpired || !needsFailover(code) {
			c.conn.Reply(&Welcome{Ensemble: ours, Code: code, Reason: reasonText(err)})
		}
		return err
	}
	s, current := c.s, false
	c.history, current = s.WriteHistory()
	if !current {
		return state.ErrSessionMoved
	}
	c.replica = m.Replica
	c.conn.SetTimeout(s.Timeout)
	c.conn.setRequestLimit(requestLimit(s.Limits))
	c.conn.Reply(&Welcome{
		Ensemble: ours, Members: c.changedMembers(),
		Session: s.ID, Password: s.Password(), Timeout: s.Timeout, Margin: s.Margin, Lease: c.lease(),
		Identities: s.Identities(), Limits: s.Limits,
		LastWrite: c.history.Last, Zxid: s.LastZxid(), Now: s.Now().UnixMilli(),
	})
	c.conn.Pace(s.Timeout)
	return nil
}

func (c *server) host(m *hosted.Manager, hello *Hello, known session.Config) (*hosted.Session, error) {
	ctx, cancel := m.Ensemble.Load.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	cfg := sessionConfig(hello, known, m.DefaultLimits())
	cfg.Events = watch.Func(c.sessionEnded)
	// Reject the client first if this member is behind, because checkHistory
	// would wait for the member to catch up.
	if err := m.AdmitClient(ctx, "attach", cfg); err != nil {
		return nil, err
	}
	if err := checkHistory(ctx, m, hello); err != nil {
		return nil, err
	}
	if hello.Session == 0 {
		return m.Open(ctx, cfg)
	}
	// A Go client cannot use a local session. Its writes could not be numbered
	// for deduplication, which needs a record in the replicated state.
	if hello.Session>>56 == state.LocalID>>56 {
		return nil, &zkerr.Error{Op: "attach", Code: state.ErrSessionExpired}
	}
	if err := m.CheckOpen("attach"); err != nil { // a member that is shutting down accepts no more clients
		return nil, err
	}
	// A killed session cannot be attached, but it does not end until it
	// expires, and it keeps its ephemeral znodes in the meantime. The client
	// must not be told that the session has ended while those znodes remain.
	// Until the session expires, the attach therefore fails with
	// ErrUnavailable.
	if m.Killed(hello.Session) {
		return nil, &zkerr.Error{Op: "attach", Code: state.ErrUnavailable}
	}
	s, err := m.Attach(ctx, hello.Session, []byte(hello.Password), cfg)
	if err != nil && m.Killed(hello.Session) {
		return nil, &zkerr.Error{Op: "attach", Code: state.ErrUnavailable}
	}
	return s, err
}

// sessionConfig builds a session's configuration from what the client requests
// in its Hello and from known, which holds the settings that the listener has
// for this client.
func sessionConfig(hello *Hello, known session.Config, defaults session.Limits) session.Config {
	atMost := func(asked, limit int) int { return min(cmp.Or(asked, limit), limit) }
	// The prefix ensures that the name is never "shared", because a member
	// closes the sessions with that name when it restarts.
	name := strings.Join(strings.Fields("client "+known.Name+" "+hello.Name), " ")
	cfg := session.Config{
		Timeout: hello.Timeout, Name: strings.ToValidUTF8(name[:min(len(name), state.MaxSessionName)], ""),
		Auth: slices.Clip(known.Auth), External: true,
		MaxEphemerals: atMost(hello.MaxEphemerals, cmp.Or(known.MaxEphemerals, defaults.Ephemerals)),
		MaxWatches:    atMost(hello.MaxWatches, cmp.Or(known.MaxWatches, defaults.Watches)),
	}
	for _, cred := range hello.Digests {
		cfg.Auth = append(cfg.Auth, session.Auth{Scheme: state.SchemeDigest, Cred: []byte(cred)})
	}
	return cfg
}

// checkHistory rejects a client that belongs to another ensemble, or that has
// seen changes which this ensemble has since lost (RS-12, RS-13).
func checkHistory(ctx context.Context, m *hosted.Manager, hello *Hello) error {
	ours, known := m.Replica.ClusterID()
	if hello.Ensemble != "" && !known {
		if err := m.Await(ctx, hosted.Current, "attach", ""); err != nil {
			return err
		}
		ours, _ = m.Replica.ClusterID()
	}
	if hello.Ensemble != "" && hello.Ensemble != ours {
		return zkerr.Reject("attach", "", state.ErrClusterMismatch, "the client belongs to another ensemble")
	}
	return m.CheckZxid(ctx, "attach", hello.Seen)
}

// sessionEnded is called when the hosted session ends, and interrupts the
// goroutine that reads requests. It runs under the member's locks, so it must
// not block.
func (c *server) sessionEnded(ev watch.Event) {
	c.expired.Store(ev.Expired)
	c.conn.Interrupt()
}
