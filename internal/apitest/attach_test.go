// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A former owner that is partitioned relies on its lease, so no leader may
// expire the session early after an Attach with a shorter timeout (P11, SS-4).
func TestAttachKeepsLease(t *testing.T) {
	const long, short = 30 * time.Second, 4 * time.Second
	for _, situation := range []string{"same leader", "new leader", "lagging member", "concurrent attach"} {
		t.Run(situation, func(t *testing.T) {
			bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := leader(t, ctx, c)
				host, other := (l+1)%5, (l+2)%5
				first := long
				switch situation {
				case "concurrent attach":
					first = short
				case "lagging member":
					c.Network().Slow(zktest.Name(l), zktest.Name(other), 200*time.Millisecond)
				}
				s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true, Timeout: first})
				must(t, err)
				attach := func(i int, timeout time.Duration) (*zk.Session, error) {
					cfg := zk.SessionConfig{External: true, Timeout: timeout}
					return c.Member(i).Attach(ctx, s.ID(), s.Listener().Password(), cfg)
				}
				former := s
				if situation == "concurrent attach" {
					must(t, c.Quiesce(ctx))
					c.Network().Slow(zktest.Name(l), zktest.Name(other), 200*time.Millisecond)
					former, err = attach(host, long)
					must(t, err)
				}
				c.Isolate(host)
				moved, err := attach(other, short)
				must(t, err)
				if moved.Timeout() != long {
					t.Errorf("the timeout is %v, want %v", moved.Timeout(), long)
				}
				if situation == "new leader" {
					must(t, c.Crash(l))
				}
				<-moved.Done()
				if former.State() == zk.StateActive {
					t.Errorf("the session expired %v before its lease ended", time.Until(former.Deadline()))
				}
			})
		})
	}
}

// Renew succeeds only if the leader has granted a full timeout (SS-37).
func TestRenewNeedsAFullTimeoutFromTheLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := leader(t, ctx, c)
		host := (l + 1) % 3
		open := func() *zk.Session {
			s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true})
			must(t, err)
			return s
		}
		killed := open()
		must(t, c.Member(l).KillSession(ctx, killed.ID()))
		wants(t, killed.Listener().Renew(ctx), zk.ErrSessionExpired)

		local, err := c.Member(host).LocalSession(zk.SessionConfig{})
		must(t, err)
		s := open()
		time.Sleep(s.Timeout() * 3 / 4)
		must(t, s.Listener().Renew(ctx))
		must(t, local.Listener().Renew(ctx))
		c.Isolate(host)
		time.Sleep(s.Timeout() * 3 / 4)
		synctest.Wait()
		_, err = c.Member(l).Ephemerals(ctx, s.ID())
		must(t, err)
		must(t, local.Err())
		if s.State() != zk.StateActive {
			t.Errorf("the renewed session is %v, want active", s.State())
		}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, s.Listener().Renew(brief), zk.ErrUnavailable)
	})
}

// Of attaches that race, the loser learns that the session has moved, and never
// that it has expired.
func TestLoserOfRacingAttachesSeesSessionMoved(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := leader(t, ctx, c)
		s, err := c.Member(l).NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		must(t, c.Quiesce(ctx))
		c.Network().Latency(10*time.Millisecond, 10*time.Millisecond)
		var all sync.WaitGroup
		for range 8 { // all but the first share a log entry
			all.Go(func() {
				_, err := c.Member((l+1)%3).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{External: true})
				if err != nil && zk.CodeOf(err) != zk.ErrSessionMoved {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}
