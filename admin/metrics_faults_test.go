// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

func wantSample(t *testing.T, m *zk.Member, sample string) {
	t.Helper()
	if got := ask(&Handler{Member: m}, "GET", "/metrics", "").body; !strings.Contains(got, "\n"+sample+"\n") {
		t.Errorf("want %s in\n%s", sample, got)
	}
}

func TestWritesWithoutQuorumCountAsFailures(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(i))
		c.Isolate(i)
		for range 20 { // the session is suspended meanwhile
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
			cancel()
			if err == nil {
				t.Fatal("a write without a quorum has succeeded")
			}
		}
		wantSample(t, c.Member(i), "zk_write_failures_total 20")
	})
}

// setRoot writes n times, and gives all members the time to apply that.
func setRoot(t *testing.T, s *zk.Session, n int) {
	for range n {
		_, err := s.Set(t.Context(), "/", nil, zk.AnyVersion)
		testkit.Must(t, err)
	}
	time.Sleep(time.Second / 10)
}

// rootVersion returns how many writes of setRoot a member has applied.
func rootVersion(t *testing.T, m *zk.Member) (n int) {
	testkit.Must(t, m.View(t.Context(), func(v *zk.View) error {
		root, err := v.Get("/")
		n = int(root.Stat.Version)
		return err
	}))
	return n
}

// Zxids jump with the new leader. The member that lags does not know how far.
func TestLagCountsWritesAcrossAnElection(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		leader := rig.Leader(t, ctx, c)
		next, slow := (leader+1)%3, (leader+2)%3
		s := rig.Session(t, ctx, c.Member(leader))
		rig.Quiesce(t, ctx, c)
		c.StallDisk(slow, 10*time.Second)
		setRoot(t, s, 4)
		testkit.Must(t, c.Member(leader).TransferLeadership(ctx, zktest.Name(next)))
		setRoot(t, s, 4)
		want := 8 - rootVersion(t, c.Member(slow))

		wantSample(t, c.Member(next), fmt.Sprintf("zk_member_lag_writes{peer=%q} %d", zktest.Name(slow), want))
		for i := range c.Len() {
			h := &Handler{Member: c.Member(i), Auth: Local(Read)}
			got := as[struct{ Members []struct{ Lag int } }](t, ask(h, "GET", "/api/v1/members", "")).Members
			if got[leader].Lag != 0 || got[next].Lag != 0 || got[slow].Lag != want {
				t.Errorf("member %d shows the lags %v, want only %d for member %d", i, got, want, slow)
			}
		}
	})
}

func TestApplyLagCountsWrites(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		leader := rig.Leader(t, ctx, c)
		slow := (leader + 2) % 3
		s := rig.Session(t, ctx, c.Member(leader))
		rig.Quiesce(t, ctx, c)
		c.StallDisk(slow, 10*time.Second)
		setRoot(t, s, 1) // the member may still apply the batch that its disk holds, however large that is
		setRoot(t, s, 3)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if c.Member(slow).Ready(brief) == nil { // it learns what is committed
			t.Fatal("a member that lacks writes is ready")
		}
		want := fmt.Sprint("zk_apply_lag_writes ", 4-rootVersion(t, c.Member(slow)))
		wantSample(t, c.Member(slow), want)
		c.Isolate(slow) // it counts without a leader too
		wantSample(t, c.Member(slow), want)
	})
}

func TestEveryMemberShowsAllZones(t *testing.T) {
	cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) { cfg.Zone = "zone of " + zktest.Name(i) }}
	rig.Bubble(t, 3, cfg, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		for i := range c.Len() {
			h := &Handler{Member: c.Member(i), Auth: Local(Read)}
			for _, m := range as[struct{ Members [3]struct{ ID, Zone string } }](t, ask(h, "GET", "/api/v1/members", "")).Members {
				if m.Zone != "zone of "+m.ID {
					t.Errorf("member %d shows %+v, want its zone", i, m)
				}
			}
		}
	})
}
