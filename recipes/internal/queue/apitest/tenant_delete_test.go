// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Q-S44
func TestDeleteRemovesOnlyItsTenant(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		dead, neighbor := recipes.NewQueue[string](s, "/dead"), recipes.NewQueue[string](s, "/neighbor")
		enqueueFor(t, ctx, q, "ab")
		givenUp := giveUpAll(t, ctx, q)
		enqueueFor(t, ctx, q, "aab")
		failAll(t, ctx, q, dead, 1, 3)
		enqueueFor(t, ctx, neighbor, "a")
		failAll(t, ctx, neighbor, dead, 1, 4)
		enqueueFor(t, ctx, q, "a")
		running, err := q.Receive(ctx)
		must(t, err)
		enqueue(t, ctx, q, "later", recipes.EnqueueOptions{Tenant: "a", Delay: time.Hour, ID: "later"}, true)
		enqueueFor(t, ctx, q, strings.Repeat("a", 70)+"b-")
		a, b := q.Tenant("a"), q.Tenant("b")
		must(t, errors.Join(q.SetTenantLimit(ctx, 4), a.SetLimit(ctx, 2), a.Hold(ctx, time.Hour), b.SetPaused(ctx, true)))

		counts(t, 75)(a.Delete(ctx, dead, dead))
		counts(t, 0)(a.Delete(ctx, dead))
		wants(t, running.Ack(ctx), recipes.ErrBroken)
		wantTenants(t, ctx, q, "", "b-")
		wantTenants(t, ctx, givenUp, "", "b")
		wantTenants(t, ctx, dead, "", "ba")
		wantTenantStats(t, ctx, a, recipes.TenantStats{Limit: 4})
		wantTenantStats(t, ctx, b, recipes.TenantStats{Jobs: 1, Limit: 4, Paused: true})
		if got := names(t, ctx, s, "/jobs/tenant-controls"); len(got) != 2 {
			t.Errorf("got %q, want only the settings of the queue and of the other tenant", got)
		}
		counts(t, 1)(neighbor.Tenant("a").Delete(ctx, dead))
	})
}

// Q-S44
func TestDeleteEndsJobsThatEnqueueTheirSuccessors(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		enqueueFor(t, ctx, q, strings.Repeat("a", 200))
		ran := make(chan struct{}, 1)
		stop := startWork(t, ctx, q, 100, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			select {
			case ran <- struct{}{}:
			default:
			}
			next, err := q.EnqueueOps(ctx, "next", recipes.EnqueueOptions{Tenant: "a"})
			if err != nil {
				return err
			}
			return m.AckWith(ctx, next...)
		})
		<-ran
		_, err := q.Tenant("a").Delete(ctx)
		stop()
		must(t, err)
		wantTenants(t, ctx, q, "", "")
	})
}

// Q-S18
func TestTenantIsPurgedAndDeletedWithoutRoom(t *testing.T) {
	for _, limit := range []string{"tree", "quota"} {
		t.Run(limit, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 1 << 20, MaxTxnOps: 24, EnforceQuota: true}}
			withTenants(t, cfg, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
				for i := range 30 {
					opt := recipes.EnqueueOptions{Tenant: "abc"[i%3:][:1], ID: fmt.Sprint(i), Keep: time.Hour}
					enqueue(t, ctx, q, "x", opt, true)
				}
				must(t, errors.Join(q.Tenant("b").SetLimit(ctx, 10), q.Tenant("b").SetPaused(ctx, true)))
				if limit == "quota" {
					hardQuota(t, ctx, s, "/jobs", "byteHardLimit=1;countHardLimit=1")
				}
				for size := 1 << 18; size > 0 && limit == "tree"; size /= 4 {
					for err := error(nil); err == nil; {
						_, err = s.Create(ctx, "/fill-", make([]byte, size), zk.Sequential)
					}
				}
				if _, err := q.Enqueue(ctx, "x", recipes.EnqueueOptions{}); err == nil {
					t.Fatal("the queue still has room")
				}
				counts(t, 0)(q.Tenant("without jobs").Delete(ctx))
				counts(t, 10)(q.Tenant("a").Delete(ctx))
				counts(t, 10)(q.Tenant("b").Delete(ctx))
				counts(t, 10)(q.Tenant("c").Purge(ctx, recipes.JobWaiting))
				wantTenantStats(t, ctx, q.Tenant("b"), recipes.TenantStats{})
			})
		})
	}
}

func TestDeleteReportsJobsThatItMayNotRead(t *testing.T) {
	for _, hiddenIn := range []string{"/jobs", "/dead"} {
		t.Run(hiddenIn[1:], func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, owner := session(t, ctx, c.Member(0)), sessionAs(t, ctx, c, "owner")
				q, dead := recipes.NewQueue[string](s, "/jobs"), recipes.NewQueue[string](s, "/dead")
				enqueueFor(t, ctx, q, "ab")
				enqueueFor(t, ctx, dead, "b")
				enqueueFor(t, ctx, recipes.NewQueue[string](owner.WithACL(digestACL("owner", zk.PermAll)), hiddenIn), "a")
				n, err := q.Tenant("a").Delete(ctx, dead)
				wants(t, err, zk.ErrNoAuth)
				if st, err := q.Tenant("a").Stats(ctx); n != 1 || !st.Paused || err != nil {
					t.Errorf("removed %d jobs and left %+v, %v, want one job removed and the tenant paused", n, st, err)
				}
				counts(t, 2)(q.Tenant("b").Delete(ctx, dead))
				counts(t, 1)(recipes.NewQueue[string](owner, "/jobs").Tenant("a").Delete(ctx, dead))
				wantTenantStats(t, ctx, q.Tenant("a"), recipes.TenantStats{})
			})
		})
	}
}
