// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/wire"
)

// Every instance has a worker, and the customers' scheduled jobs overload them throughout the
// rollout. Both releases must choose the same jobs (DM-142).
func TestScheduledJobsOfTenantsRunThroughARollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const customers, jobs, takes = 20, 900, time.Second
		r := &rollout{ensemble: &ensemble{T: t, net: memnet.New(1), m: map[string]member{}}}
		r.net.Latency(100*time.Microsecond, 300*time.Microsecond)
		var mu sync.Mutex
		var order []string
		started := func() []string {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(order)
		}
		var workers sync.WaitGroup
		defer workers.Wait()
		working, stop := context.WithCancel(t.Context())
		defer stop()
		start := func(ids ...string) {
			r.start(ids...)
			for _, id := range ids {
				m := r.m[id]
				workers.Go(func() {
					m.Work(working, func(job string) {
						mu.Lock()
						order = append(order, job)
						mu.Unlock()
						time.Sleep(takes)
					})
				})
			}
		}

		start("old1", "old2", "old3")
		for i := range jobs { // three workers have to do 3.3 jobs a second
			delay := 10*time.Second + time.Duration(i)*takes*3/10
			testkit.Must(t, r.m["old1"].Enqueue(t.Context(), fmt.Sprint(i), fmt.Sprint("customer-", i%customers), delay))
		}
		for _, id := range strings.Fields("new1 new2 new3") {
			for _, leader := range []string{r.ids[0], r.ids[2]} { // each release leads
				r.transfer(leader)
				time.Sleep(15 * time.Second)
				r.wantEqualDigests()
			}
			start(id)
			r.stopOldest(true)
			r.wantThreeVoters()
		}

		time.Sleep(10 * time.Second)
		before := len(started())
		if before > jobs-10*customers {
			t.Fatalf("%d jobs have started, so the overload is nearly over", before)
		}
		testkit.Must(t, r.m["new3"].Enqueue(t.Context(), "small", "small", 0))
		testkit.Poll(time.Second, 10*time.Minute)(t, "want every job to run", func() bool {
			return len(slices.Compact(slices.Sorted(slices.Values(started())))) == jobs+1
		})
		if n := slices.Index(started(), "small") - before; n > customers+3 {
			t.Errorf("the small tenant has waited for %d jobs, want at most one of each customer", n)
		}
		r.wantEqualDigests()
	})
}

func TestClientListsTenantsThroughBothReleases(t *testing.T) {
	run(t, "", "old1 new1 old2", func(e *ensemble) {
		ctx := e.Context()
		for _, tenant := range []string{"a", "a", "b"} {
			testkit.Must(e, e.m["old1"].Enqueue(ctx, "job", tenant, 0))
		}
		for _, id := range []string{"old1", "new1"} {
			port := id + ":2181"
			defer e.m[id].Serve(e.net.Host(port))()
			client, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{port}, ServersOnly: true, Dial: e.net.Host("client").Dial})
			testkit.Must(e, err)
			defer client.Close()
			for path, jobs := range map[string]int{"/jobs": 2, "/missing": 0} {
				q := recipes.NewQueue[string](client, path)
				var first recipes.TenantInfo
				var listing error
				for first, listing = range q.Tenants(ctx, recipes.TenantsOptions{}) {
					break
				}
				if listing != nil || first.Jobs != jobs {
					e.Errorf("Tenants of %s through %s: got %+v, %v, want %d jobs", path, id, first, listing, jobs)
				}
				testkit.Must(e, q.Tenant("a").SetLimit(ctx, 3))
				if got, err := q.Tenant("a").Stats(ctx); got != (recipes.TenantStats{Jobs: jobs, Limit: 3}) || err != nil {
					e.Errorf("Stats of %s through %s: got %+v, %v, want %d jobs and the limit 3", path, id, got, err, jobs)
				}
			}
		}
	})
}
