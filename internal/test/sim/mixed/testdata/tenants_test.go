// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/wire"
)

// Every instance has a worker, and the customers' scheduled jobs overload them throughout the
// rollout. The releases would choose different jobs if the format rose too early (DM-142).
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
				r.wantFormat(released.NewestFormat)
			}
			start(id)
			r.stopOldest(true)
			r.wantThreeVoters()
		}
		for _, id := range strings.Fields("old1 old2 old3") { // the leader would wait for an hour
			r.wantFormat(released.NewestFormat)
			r.within(time.Minute, "the removal of "+id, func(ctx context.Context) error { return r.m["new1"].Remove(ctx, id) })
		}
		r.wantFormat(state.NewestFormat)
		start("new4") // has to catch up across the change of format
		r.stopOldest(true)

		time.Sleep(10 * time.Second)
		before := len(started())
		if before > jobs-10*customers {
			t.Fatalf("%d jobs have started, so the overload is nearly over", before)
		}
		testkit.Must(t, r.m["new4"].Enqueue(t.Context(), "small", "small", 0))
		testkit.Poll(time.Second, 10*time.Minute)(t, "want every job to run", func() bool {
			return len(slices.Compact(slices.Sorted(slices.Values(started())))) == jobs+1
		})
		if n := slices.Index(started(), "small") - before; n > customers+3 {
			t.Errorf("the small tenant has waited for %d jobs, want at most one of each customer", n)
		}
		r.wantEqualDigests()

		late, err := released.Discover(t.Context(), r.net.Host("old4"), append(slices.Clone(r.ids), "old4"), slog.New(slog.DiscardHandler))
		testkit.Must(t, err)
		defer late.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := errors.Join(late.Ready(ctx), late.Err()); !strings.Contains(fmt.Sprint(err), "a newer release of this module is needed") {
			t.Errorf("a member of the previous release gets %v, want that a newer release is needed", err)
		}
	})
}

// wantFormat allows time for the leader's next poll. It also checks that the members agree.
func (r *rollout) wantFormat(want uint64) {
	r.Helper()
	for _, id := range r.ids {
		r.within(time.Minute, "the format of "+id, func(ctx context.Context) error {
			got, err := r.m[id].Format(ctx)
			if err == nil && got != want {
				err = fmt.Errorf("got format %d, want %d", got, want)
			}
			return err
		})
	}
	r.wantEqualDigests()
}

func (r *rollout) wantEqualDigests() {
	r.Helper()
	testkit.Poll(10*time.Millisecond, time.Minute)(r.T, "want equal digests", func() bool {
		return !slices.ContainsFunc(r.ids, func(id string) bool { return r.m[id].Digest() != r.m[r.ids[0]].Digest() })
	})
}

// Listing tenants needs only a current member, and no new format.
func TestOnlyCurrentMembersListTenants(t *testing.T) {
	run(t, "", "old1 new1 old2", func(e *ensemble) {
		ctx := e.Context()
		for _, tenant := range []string{"a", "a", "b"} {
			testkit.Must(e, e.m["old1"].Enqueue(ctx, "job", tenant, 0))
		}
		for id, want := range map[string]error{"old1": zk.ErrUnimplemented, "new1": nil} {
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
				if !errors.Is(listing, want) || want == nil && first.Jobs != jobs {
					e.Errorf("Tenants of %s through %s: got %+v, %v, want %v", path, id, first, listing, want)
				}
				testkit.Must(e, q.Tenant("a").SetLimit(ctx, 3))
				if got, err := q.Tenant("a").Stats(ctx); got != (recipes.TenantStats{Jobs: jobs, Limit: 3}) || err != nil {
					e.Errorf("Stats of %s through %s: got %+v, %v, want %d jobs and the limit 3", path, id, got, err, jobs)
				}
			}
		}
	})
}
