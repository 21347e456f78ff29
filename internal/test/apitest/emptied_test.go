// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/zktest"
)

// afterEmptying restarts the first of three members with generated ids at their addresses,
// without their state. want must then return nil within 20 s.
func afterEmptying(t *testing.T, emptied int, want func(context.Context, *zktest.Cluster) error) {
	rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			_, err := c.Start(ctx, func(cfg *zk.Config) {
				cfg.ID, cfg.Storage = "", zk.Storage{}
				cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return []string{"m0", "m1", "m2"}, nil })
			})
			must(t, err)
		}
		for i := range 3 {
			rig.Session(t, ctx, c.Member(i))
		}
		for i := range emptied {
			must(t, c.Crash(i))
		}
		for i := range emptied {
			must(t, c.Restart(ctx, i))
		}
		soon, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		for err := want(ctx, c); err != nil; err = want(ctx, c) {
			if !wait.Sleep(soon, 500*time.Millisecond) {
				t.Fatalf("after 20s: %v", err)
			}
		}
	})
}

func TestEmptiedMemberWithGeneratedIDVotesSoon(t *testing.T) {
	afterEmptying(t, 1, func(ctx context.Context, c *zktest.Cluster) error {
		list, err := c.Member(2).Members(ctx)
		if err == nil && !slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.Voter && m.ID == c.Member(0).ID() }) {
			return fmt.Errorf("the members are %v, want a vote for %s", list, c.Member(0).ID())
		}
		return err
	})
}

func TestEmptiedMajorityWithGeneratedIDsIsALostQuorum(t *testing.T) {
	afterEmptying(t, 2, func(ctx context.Context, c *zktest.Cluster) error {
		if got := fmt.Sprint(c.Member(2).Health(ctx).Ready); !strings.Contains(got, "quorum lost") {
			return fmt.Errorf("Health returns %s, want quorum lost", got)
		}
		return nil
	})
}
