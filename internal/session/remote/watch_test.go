// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// After a reconnect a watch reports what it has missed, or says that it has.
// Otherwise it stays quiet and still works (RS-7).
func TestRemoteWatchesResume(t *testing.T) {
	const (
		created, deleted, changed = zk.EventCreated, zk.EventDeleted, zk.EventChanged
		children, overflow        = zk.EventChildren, zk.EventOverflow
	)
	add := func(path string) zk.Op { return zk.OpCreate(path, nil, 0) }
	remove := func(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }
	for name, row := range map[string]struct {
		missed []zk.Op
		want   [8]zk.EventType // data, exists, absent, children, node, subtree, child set, context
	}{
		"nothing":       {},
		"elsewhere":     {missed: []zk.Op{add("/other")}},
		"data":          {[]zk.Op{zk.OpSet("/d/a", nil, 0)}, [8]zk.EventType{changed, changed, 0, 0, overflow, overflow}},
		"child":         {[]zk.Op{add("/d/a/new")}, [8]zk.EventType{0, 0, 0, children, overflow, overflow, overflow}},
		"deep":          {[]zk.Op{zk.OpSet("/d/a/b", nil, 0)}, [8]zk.EventType{5: overflow}},
		"created":       {[]zk.Op{add("/d/x")}, [8]zk.EventType{2: created}},
		"came and went": {[]zk.Op{add("/d/x"), remove("/d/x")}, [8]zk.EventType{2: overflow}},
		"deleted": {[]zk.Op{remove("/d/a/b"), remove("/d/a")},
			[8]zk.EventType{deleted, deleted, overflow, deleted, overflow, overflow, overflow, deleted}},
		"replaced": {[]zk.Op{remove("/d/a/b"), remove("/d/a"), add("/d/a")},
			[8]zk.EventType{deleted, deleted, overflow, deleted, overflow, overflow, overflow, deleted}},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
				rig.Create(t, ctx, s, "/d/a/b", zk.Parents)
				var events [8]<-chan zk.Event
				_, st, data, err := s.GetW(ctx, "/d/a")
				must(t, err)
				_, _, exists, _ := s.ExistsW(ctx, "/d/a")
				_, _, absent, _ := s.ExistsW(ctx, "/d/x")
				_, _, names, _ := s.ChildrenW(ctx, "/d/a")
				copy(events[:], []<-chan zk.Event{data, exists, absent, names})
				for i, kind := range []zk.WatchKind{zk.WatchNode, zk.WatchSubtree, zk.WatchChildSet} {
					w, err := s.Watch(ctx, "/d/a", kind)
					must(t, err)
					events[4+i] = w.Events()
				}
				held, cancel, err := s.ContextWhile(ctx, "/d/a", zk.Token(st.Czxid))
				must(t, err)
				defer cancel()
				received := func() (got [8]zk.EventType) {
					for i, ch := range events[:7] {
						if len(ch) > 0 {
							got[i] = (<-ch).Type
						}
					}
					if context.Cause(held) == zk.ErrNoNode {
						got[7] = deleted
					}
					return got
				}
				offline(t, ctx, c, "client", s, func() {
					_, err := other.Txn(ctx, row.missed...)
					must(t, err)
				})
				if got := received(); got != row.want {
					t.Errorf("%v, want %v", got, row.want)
				}
				if row.want == [8]zk.EventType{} {
					_, err := s.Txn(ctx, remove("/d/a/b"), remove("/d/a"), add("/d/x"))
					must(t, err)
					want := [8]zk.EventType{deleted, deleted, created, children, children, deleted, children, deleted}
					if got := received(); got != want {
						t.Errorf("afterwards %v, want %v", got, want)
					}
				}
			})
		})
	}
}

// A client that takes no events costs its member a bounded buffer, and learns
// that it has missed some (RS-8).
func TestSlowRemoteGetsAnOverflow(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		z := rig.Create(t, ctx, s, "/"+strings.Repeat("x", 4000), 0)
		var got []zk.EventType
		must(t, s.WatchFunc(ctx, z.Path, zk.WatchNode, func(ev zk.Event) { got = append(got, ev.Type) }))
		c.ClientNetwork().Hold("client")
		const writes = 4000
		for range writes / 200 {
			_, err := other.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet(z.Path, nil, zk.AnyVersion)}, 200)...)
			must(t, err)
		}
		c.ClientNetwork().Release("client")
		must(t, s.Sync(ctx))
		if len(got) == 0 || len(got) >= writes || got[len(got)-1] != zk.EventOverflow {
			t.Errorf("%d events, the last of them %v; want fewer than %d, ending in an overflow", len(got), got[max(len(got)-1, 0):], writes)
		}
	})
}

// waitedForContext counts the functions that wait for it.
type waitedForContext struct {
	context.Context
	waiting atomic.Int32
}

func (*waitedForContext) Value(any) any { return nil } // or package context would bypass AfterFunc

func (c *waitedForContext) AfterFunc(f func()) func() bool {
	c.waiting.Add(1)
	stop := context.AfterFunc(c.Context, f)
	return func() bool {
		c.waiting.Add(-1)
		return stop()
	}
}

// Each function that waits for a context becomes a goroutine, so a client's
// watches share one, as a member's do (WT-44).
func TestRemoteWatchesOfOneContextEndTogether(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		inner, cancel := context.WithCancel(ctx)
		watching := &waitedForContext{Context: inner}
		for i := range 300 {
			_, err := s.Watch(watching, fmt.Sprint("/", i), zk.WatchNode)
			must(t, err)
		}
		if n := watching.waiting.Load(); n != 1 {
			t.Errorf("%d functions wait, want 1", n)
		}
		cancel()
		synctest.Wait()
		if n := c.Member(0).Stats().Watches; n != 0 {
			t.Errorf("%d watches are left, want 0", n)
		}
	})
}
