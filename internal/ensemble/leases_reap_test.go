// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// The leader deletes empty containers and expired znodes, a limited number at a
// time, and reports them (DM-82, DM-83).
func TestLeaderReapsOverdueZnodes(t *testing.T) {
	var mu sync.Mutex
	var swept []string
	note := func(_ *state.Request, gone []string, _ state.Outcome) {
		mu.Lock()
		defer mu.Unlock()
		swept = append(swept, gone...)
	}
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		ops := []state.Op{create("/kept")}
		for i := range reapRound + 5 {
			o := create(fmt.Sprintf("/t%02d", i))
			o.HasTTL, o.N = true, 1000
			ops = append(ops, o)
		}
		container := create("/c/child")
		container.Mode = state.Parents
		ops = append(ops, container, state.Op{Kind: state.Delete, Path: "/c/child", Version: -1})
		out, err := b.Writes.Request(ctx, "txn", request(ops...))
		if err != nil || out.Code != 0 {
			t.Fatalf("got %v, %v, want success", out.Code, err)
		}
		time.Sleep(time.Minute + 5*lease.Tick)
		b.plainMachine.ReadAny(func(st *state.State) {
			if n := st.Size().Znodes; st.Find("/kept") == nil || st.Find("/c") != nil || st.Find("/t00") != nil || st.Find(fmt.Sprintf("/t%02d", reapRound+4)) != nil {
				t.Errorf("%d znodes are left; want /kept, and neither /c nor those with a TTL", n)
			}
		})
		mu.Lock()
		defer mu.Unlock()
		if n := a.stats.Reaped.Load(); n != reapRound+5 || len(swept) != reapRound+6 || !slices.Contains(swept, "/c") {
			t.Errorf("%d znodes were reaped, and %d reported; want %d, and %d with /c among them", n, len(swept), reapRound+5, reapRound+6)
		}
	}, func(p *plan) { p.Hooks.Swept = note })
}

// The interval of containers goes on from one leadership to the next. It is not
// cut short either, and a container keeps the time for its first child (DM-80).
func TestContainersAreReapedUnderShortLeaderships(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		child, unused := create("/used/child"), create("/unused")
		child.Mode, unused.Mode = state.Parents, state.Container
		ops := []state.Op{unused, child, {Kind: state.Delete, Path: child.Path, Version: -1}}
		out, err := a.Writes.Request(ctx, "txn", request(ops...))
		if err != nil || out.Code != 0 {
			t.Fatalf("got %v, %v, want success", out.Code, err)
		}
		for i, want := range []bool{true, true, false} {
			time.Sleep(a.cfg.ReapInterval * 2 / 5)
			a.plainMachine.ReadAny(func(st *state.State) {
				if used, unused := st.Find("/used") != nil, st.Find("/unused") != nil; used != want || !unused {
					t.Errorf("leadership %d: /used is there: %t, /unused: %t; want %t, true", i, used, unused, want)
				}
			})
			if err := a.Membership.Transfer(ctx, "op", b.cfg.ID); err != nil {
				t.Fatal(err)
			}
			a, b = b, a
		}
	})
}
