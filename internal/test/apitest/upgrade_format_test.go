// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// olderPeers is a member's network in which some peers report the previous
// format in their answers to health polls.
type olderPeers struct {
	zk.Transport
	isOld func(addr string) bool
}

func (t olderPeers) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := t.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &olderConn{Conn: c, isOld: func() bool { return t.isOld(addr) }}, nil
}

type olderConn struct {
	net.Conn
	isOld  func() bool
	polled atomic.Bool
}

// A frame begins with the length of its body in four bytes, and its kind. The
// answer to a health poll continues with a status and the format.
const (
	kindAt, formatAt = 4, 6
	healthPoll       = 9
)

func (c *olderConn) Write(p []byte) (int, error) {
	c.polled.Store(len(p) > kindAt && p[kindAt] == healthPoll && int(binary.BigEndian.Uint32(p)) == len(p)-kindAt-1)
	return c.Conn.Write(p)
}

func (c *olderConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.polled.Swap(false) && n > formatAt && p[formatAt] == state.NewestFormat && c.isOld() {
		p[formatAt] = state.FormatTenants - 1
	}
	return n, err
}

// An ensemble stays in its format until all members, observers too, know the next
// one. It then switches permanently, even if nobody writes (D35, DM-141).
func TestFormatRisesOnlyWhenAllMembersKnowIt(t *testing.T) {
	var old atomic.Value // the addresses that report the previous format
	old.Store("m0 m1 m2 m3")
	cfg := zktest.Config{NonVoters: 1, Configure: func(_ int, cfg *zk.Config) {
		cfg.Transport = olderPeers{cfg.Transport, func(addr string) bool { return strings.Contains(old.Load().(string), addr) }}
	}}
	rig.Bubble(t, 4, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(rig.Leader(t, ctx, c))
		queues := []*recipes.Queue[string]{
			recipes.NewQueue[string](c.Member(3), "/jobs"), recipes.NewQueue[string](rig.RemoteSession(t, ctx, c, "client"), "/jobs"),
		}
		old.Store("m3")
		time.Sleep(10 * time.Second)
		for _, q := range queues {
			opt, tenant := recipes.EnqueueOptions{Tenant: "a"}, q.Tenant("a")
			_, enqueue := q.Enqueue(ctx, "job", opt)
			_, ops := q.EnqueueOps(ctx, "job", opt)
			_, prepare := q.PrepareEnqueue(ctx, "job", opt)
			_, stats := tenant.Stats(ctx)
			_, cancel := tenant.Cancel(ctx)
			for i, err := range []error{
				enqueue, ops, prepare, stats, cancel, rig.LastError(tenant.Jobs(ctx, "")), q.SetTenantLimit(ctx, 1),
				tenant.SetLimit(ctx, 1), tenant.SetPaused(ctx, true), tenant.Hold(ctx, time.Second),
			} {
				if !errors.Is(err, zk.ErrUnimplemented) || !strings.Contains(err.Error(), "finish upgrading all members") {
					t.Errorf("call %d: got %v, want ErrUnimplemented with its reason", i, err)
				}
			}
			must(t, q.Put(ctx, "plain"))
			st, err := q.Stats(ctx)
			must(t, err)
			if job, err := q.Take(ctx); job != "plain" || st.Jobs != 1 || err != nil {
				t.Errorf("got %q, %v of %d jobs, want only the job without a tenant", job, err, st.Jobs)
			}
		}
		time.Sleep(5 * time.Minute) // until the queue's znodes are reaped, which writes
		if f := formatOf(t, ctx, m); f != state.FormatTenants-1 {
			t.Fatalf("got format %d, which one member does not know", f)
		}

		old.Store("")
		time.Sleep(10 * time.Second)
		for _, q := range queues {
			_, err := q.Tenant("a").Stats(ctx)
			must(t, err)
		}

		old.Store("m4")
		i, err := c.Add(ctx, false)
		must(t, err)
		<-c.Member(i).Done()
		rig.Wants(t, c.Member(i).Err(), zk.ErrUnimplemented)
		if text := c.Member(i).Err().Error(); !strings.Contains(text, "a newer release of this module is needed") {
			t.Errorf("got %v, want that a newer release is needed", text)
		}
		members, err := m.Members(ctx)
		must(t, err)
		if slices.ContainsFunc(members, func(i zk.MemberInfo) bool { return i.ID == "m4" }) {
			t.Errorf("got the members %v, want m4 to be missing", members)
		}
		if f := formatOf(t, ctx, m); f != state.NewestFormat {
			t.Errorf("got format %d, want the newest", f)
		}
	})
}
