// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// countingTransport counts the writes to the connections that it dials.
type countingTransport struct {
	raftnet.Transport
	writes *atomic.Int64
}

func (c countingTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := c.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return countingConn{conn, c.writes}, nil
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// Joins that come together cost the leader far fewer requests than one by one.
func TestJoinsShareRequests(t *testing.T) {
	testsize.SkipByDefault(t, "it runs many members")
	requests := func(together bool) (n int64) {
		synctest.Test(t, func(t *testing.T) {
			network, writes := memnet.New(1), new(atomic.Int64)
			network.Latency(100*time.Microsecond, 200*time.Microsecond)
			alone(t, Config{ID: "a", Transport: countingTransport{network.Host("a"), writes}})
			var members []*member
			for _, id := range names(24) {
				members = append(members, openObserver(t, network, id))
				if !together {
					requireCurrent(t, members[len(members)-1])
				}
			}
			requireCurrent(t, members...)
			n = writes.Load()
		})
		return n
	}
	if together, apart := requests(true), requests(false); 3*together > apart {
		t.Errorf("%d requests for joins together, and %d one by one; want at most a third as many together", together, apart)
	}
}

// A full ensemble refuses an instance at once, and that one stops. Members that
// have crashed do not count.
func TestFullEnsembleRefusesAJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := alone(t, Config{ID: "a", Transport: network.Host("a")})
		a.Membership.changes.maxRunning = 3
		b, c := openObserver(t, network, "b"), openObserver(t, network, "c")
		requireCurrent(t, b, c)
		d := openObserver(t, network, "d")
		time.Sleep(100 * time.Millisecond)
		if err := d.Life.Failure(); state.CodeOf(err) != state.ErrTooLarge || !strings.Contains(err.Error(), "at most 3 running members") {
			t.Fatalf("one too many: %v, want ErrTooLarge with %q", err, "at most 3 running members")
		}
		if err := a.Membership.Add(t.Context(), "promote", Peer{ID: "b", Addr: "b", Voter: true}); err != nil || a.record("d").ID != "" {
			t.Errorf("promoting a member: %v; the refused one is recorded as %+v, want success and no record", err, a.record("d"))
		}
		c.Close()
		time.Sleep(15 * time.Second)
		requireCurrent(t, openObserver(t, network, "e"))
	})
}
