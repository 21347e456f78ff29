// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
)

// Conn simulates one client connection of a protocol server, such as the
// ZooKeeper port, using only zk's public API. Like a real server, it merges the
// session's watch events and the replies to its writes into one ordered stream
// for the client (see [Conn.Pump]).
type Conn struct {
	Session  *zk.Session
	Listener *zk.Listener
	Done     chan *zk.Call // receives completed writes, in order
	held     []*zk.Call    // completed writes whose replies may have to wait for events

	mu     sync.Mutex
	Events []zk.Event // events from the session that are not in Sent yet

	Sent []Message
}

// Message is an event or a reply that a [Conn] has sent to its simulated
// client.
type Message struct {
	Zxid  zk.Zxid
	Event bool
	Text  string
}

// Connect opens a new session on m, and returns a Conn that serves it.
func Connect(t *testing.T, ctx context.Context, m *zk.Member, cfg zk.SessionConfig) *Conn {
	t.Helper()
	c := &Conn{Done: make(chan *zk.Call, 1024)}
	cfg.Events = c.Hear
	s, err := m.NewSession(ctx, cfg)
	testkit.Must(t, err)
	c.Session, c.Listener = s, s.Listener()
	return c
}

// Attach attaches the existing session with the given ID and password to m, and
// returns a Conn that serves it.
func Attach(ctx context.Context, m *zk.Member, id zk.SessionID, password []byte,
	cfg zk.SessionConfig,
) (*Conn, error) {
	c := &Conn{Done: make(chan *zk.Call, 1024)}
	cfg.Events = c.Hear
	s, err := m.Attach(ctx, id, password, cfg)
	if err != nil {
		return nil, err
	}
	c.Session, c.Listener = s, s.Listener()
	return c, nil
}

// Hear queues an event for the next call to Pump. It is the function that the
// session has as SessionConfig.Events.
func (c *Conn) Hear(ev zk.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Events = append(c.Events, ev)
}

// Pump moves the pending events and replies to c.Sent, in the order in which a
// client must receive them.
//
// A member delivers the events of a write before it completes the write. Pump
// therefore collects the completed writes both before and after it collects the
// events:
//
//   - The first collection finds the replies that can be sent now. The events
//     of those writes were delivered earlier, so Pump is sure to have them, and
//     sends them before the replies.
//   - The second collection finds the writes that completed in the meantime. It
//     is needed because an event must not be sent before a reply that has a
//     lower zxid.
func (c *Conn) Pump() {
	take := func() {
		for {
			select {
			case call := <-c.Done:
				c.held = append(c.held, call)
			default:
				return
			}
		}
	}
	take()
	ready := len(c.held)
	c.mu.Lock()
	events := c.Events
	c.Events = nil
	c.mu.Unlock()
	take()
	for _, ev := range events {
		for len(c.held) > 0 && c.held[0].Zxid < ev.Zxid {
			c.answer()
			ready--
		}
		c.Sent = append(c.Sent, Message{ev.Zxid, true, Printed(ev)})
	}
	for ; ready > 0; ready-- {
		c.answer()
	}
}

func (c *Conn) answer() {
	call := c.held[0]
	c.held = c.held[1:]
	text := fmt.Sprint(call.Error)
	if call.Error == nil {
		text = "ok"
	}
	c.Sent = append(c.Sent, Message{call.Zxid, false, text})
}

// Received calls Pump, and returns the texts of all messages in c.Sent,
// separated by spaces. It then clears c.Sent.
func (c *Conn) Received() string {
	c.Pump()
	var got []string
	for _, f := range c.Sent {
		got = append(got, f.Text)
	}
	c.Sent = nil
	return strings.Join(got, " ")
}

// Expect fails the test unless Received returns want.
func (c *Conn) Expect(t *testing.T, what, want string) {
	t.Helper()
	if got := c.Received(); got != want {
		t.Errorf("%s: heard %q, want %q", what, got, want)
	}
}

// Read reads the znode at path and sets a watch on it. It fails the test unless
// the read's error has the code want, where 0 means success.
func (c *Conn) Read(t *testing.T, ctx context.Context, path string, want zk.Code) {
	t.Helper()
	if _, _, _, err := c.Listener.Read(ctx, path, true); !HasCode(err, want) {
		t.Errorf("get %s: %v, want code %v", path, err, want)
	}
}

// Exists sets a watch on path, and fails the test unless the znode's existence
// is as given by want.
func (c *Conn) Exists(t *testing.T, ctx context.Context, path string, want bool) {
	t.Helper()
	if _, ok, _, err := c.Listener.Stat(ctx, path, true); ok != want || err != nil {
		t.Errorf("exists %s: %v, %v; want %v", path, ok, err, want)
	}
}

// List lists the children of path and sets a watch on them. It fails the test
// unless the listing's error has the code want, where 0 means success.
func (c *Conn) List(t *testing.T, ctx context.Context, path string, want zk.Code) {
	t.Helper()
	if _, _, _, err := c.Listener.List(ctx, path, true); !HasCode(err, want) {
		t.Errorf("children %s: %v, want code %v", path, err, want)
	}
}

// HasCode reports whether err matches code. The code 0 matches only a nil
// error.
func HasCode(err error, code zk.Code) bool {
	return code == 0 && err == nil || code != 0 && errors.Is(err, code)
}

// KeepAlive blocks for d, and keeps the session alive in the meantime, as a
// client's pings would.
func (c *Conn) KeepAlive(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(c.Session.Timeout() / 4) {
		c.Listener.Touch()
	}
}
