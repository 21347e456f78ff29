// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestPartitionedLeaderDoesNotSeeItself(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		own := source(ctx, c.Member(at))
		other, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		a := lead(t, ctx, recipes.NewElection(own, "/e"), "a")
		some, stop := context.WithCancel(ctx)
		defer stop()
		observers := []*following[recipes.Leader]{
			follow(t, recipes.NewElection(own, "/e").Observe(some)), follow(t, recipes.NewElection(other, "/e").Observe(some)),
		}
		wantNext := func(want zk.Token) {
			t.Helper()
			for i, seen := range observers {
				if got := seen.next(); got.Token != want {
					t.Fatalf("observer %d sees %+v, want the token %v", i, got, want)
				}
			}
		}
		wantNext(a.Token())

		isolateMember(c, at)
		<-a.Lost()
		lost := time.Now()
		wantNext(0)
		if took := time.Since(lost); took > 0 {
			t.Errorf("the observers learn of the loss after %v, want at once", took)
		}
		brief, cancel := context.WithTimeout(ctx, time.Second) // a client waits for a member
		defer cancel()
		if got, err := recipes.NewElection(other, "/e").Leader(brief); err == nil {
			t.Errorf("the leader is %+v, want none", got)
		}

		b := lead(t, ctx, recipes.NewElection(session(t, ctx, c.Member((at+1)%3)), "/e"), "b")
		healCluster(c)
		wantNext(b.Token())
	})
}
