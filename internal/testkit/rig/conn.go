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
	"github.com/zk/zk/internal/testkit"
)

// Conn is a connection of a stand-in for a network listener. It uses only the
// public API. Its client gets one queue of events and replies, in an order that
// it can rely on.
type Conn struct {
	Session  *zk.Session
	Listener *zk.Listener
	Done     chan *zk.Call // of writes, in their order
	held     []*zk.Call    // answers whose events may not have been taken yet

	mu     sync.Mutex
	Events []zk.Event // delivered, not sent yet

	Sent []Message
}

// Message is what a client receives: an event or a reply.
type Message struct {
	Zxid  zk.Zxid
	Event bool
	Text  string
}

// Connect opens a session on m for a new connection.
func Connect(t *testing.T, ctx context.Context, m *zk.Member, cfg zk.SessionConfig) *Conn {
	t.Helper()
	c := &Conn{Done: make(chan *zk.Call, 1024)}
	cfg.Events = c.Hear
	s, err := m.NewSession(ctx, cfg)
	testkit.Must(t, err)
	c.Session, c.Listener = s, s.Listener()
	return c
}

// Attach connects to a session that exists.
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

// Hear queues an event. It is the session's Events function.
func (c *Conn) Hear(ev zk.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Events = append(c.Events, ev)
}

// Pump sends what is pending. Events are delivered before the writes of their
// zxid are acknowledged. So a reply may go out once the events that were
// pending after it are out, and an event only after the replies that were
// pending before it.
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

// Received pumps, and takes the texts of what was sent.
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

// Read reads a znode with a watch, and checks the code.
func (c *Conn) Read(t *testing.T, ctx context.Context, path string, want zk.Code) {
	t.Helper()
	if _, _, _, err := c.Listener.Read(ctx, path, true); !HasCode(err, want) {
		t.Errorf("get %s: %v, want code %v", path, err, want)
	}
}

// Exists watches a path, and checks whether it has a znode.
func (c *Conn) Exists(t *testing.T, ctx context.Context, path string, want bool) {
	t.Helper()
	if _, ok, _, err := c.Listener.Stat(ctx, path, true); ok != want || err != nil {
		t.Errorf("exists %s: %v, %v; want %v", path, ok, err, want)
	}
}

// List lists children with a watch, and checks the code.
func (c *Conn) List(t *testing.T, ctx context.Context, path string, want zk.Code) {
	t.Helper()
	if _, _, _, err := c.Listener.List(ctx, path, true); !HasCode(err, want) {
		t.Errorf("children %s: %v, want code %v", path, err, want)
	}
}

// HasCode matches an error with a code, 0 with none.
func HasCode(err error, code zk.Code) bool {
	return code == 0 && err == nil || code != 0 && errors.Is(err, code)
}

// KeepAlive keeps a client's session alive for d.
func (c *Conn) KeepAlive(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(c.Session.Timeout() / 4) {
		c.Listener.Touch()
	}
}
