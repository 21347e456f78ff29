// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
)

// The simulator checks the promised times. These tests log theirs, and only catch a
// wait for DiskTimeout, since the host may be busy.
var eventually = testkit.Poll(50*time.Millisecond, time.Minute)

// startLedByFirst returns three members, each of which holds the lock of its name.
func startLedByFirst(t *testing.T) (a, b, c *member) {
	testsize.LongOnly(t, "a session expires in real time")
	t.Parallel()
	all := startThree(t, true)
	for _, m := range all {
		m.do("lock /" + m.ID)
	}
	all[0].do("transfer a")
	return all[0], all[1], all[2]
}

// stall stops a member's disk. report logs the time since.
func (m *member) stall() (report func(what string)) {
	m.do("stall")
	began := time.Now()
	return func(what string) { m.tb.Logf("%s after %.1f s", what, time.Since(began).Seconds()) }
}

// portClient is a ZooKeeper client that knows two members.
type portClient struct {
	*wire.Client
	sentAway atomic.Bool // a server has closed its connection
}

type watchedConn struct {
	net.Conn
	client *portClient
}

func (c watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		c.client.sentAway.Store(true)
	}
	return n, err
}

// dial connects to first. The client reaches next only once first has closed the connection.
func dial(t *testing.T, first, next *member) *portClient {
	c := new(portClient)
	client, err := wire.Dial(t.Context(), wire.ClientConfig{
		Servers: []string{first.Port, next.Port},
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == next.Port && !c.sentAway.Load() {
				return nil, net.ErrClosed
			}
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err != nil {
				return nil, err
			}
			return watchedConn{conn, c}, nil
		},
	})
	must(t, err)
	t.Cleanup(client.Detach)
	c.Client = client
	return c
}

// wantMove waits until a client writes through a member, in its old session.
func wantMove(t *testing.T, client *portClient, to *member) {
	eventually(t, "want the client to leave the stalled member", func() bool { return client.Server() == to.Port })
	_, err := client.Set(t.Context(), "/", nil, zk.AnyVersion)
	must(t, err)
}

// The waiter usually loses its session. But an append that the leader repeats may let it
// catch up in memory, and then it takes its turn.
func TestStalledWaiterBlocksNoLock(t *testing.T) {
	a, b, c := startLedByFirst(t)
	client := dial(t, b, c)
	b.do("contend /a")
	eventually(t, "want a waiter behind the holder", func() bool {
		names, _, _ := client.Children(t.Context(), "/a")
		return len(names) == 2
	})
	report := b.stall()
	a.do("write") // the waiter hangs in this write, and does not learn of the next
	a.do("release /a")
	wantMove(t, client, c)
	report("the client has moved")
	c.do("lock /a")
	report("the lock is granted")
	c.do("holds /c")
	b.do("resume")
	b.do("ready")
}

func TestStalledLeaderLeaves(t *testing.T) {
	a, b, c := startLedByFirst(t)
	client := dial(t, a, c)
	report := a.stall()
	b.do("write")
	report("the first write has ended")
	var longest time.Duration
	eventually(t, "want the client to leave the stalled leader", func() bool {
		began := time.Now()
		doAll([]*member{b, c}, "write")
		longest = max(longest, time.Since(began))
		return client.Server() != a.Port
	})
	wantMove(t, client, c)
	report("the client has moved")
	t.Logf("the longest later write took %.1f s", longest.Seconds())
	c.do("lock /a")
	report("the stalled member's lock is granted")
	a.do("lost /a")
	b.do("holds /b")
	c.do("holds /c")
	a.do("resume")
	a.do("ready")
}
