// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func collectTenants(ctx context.Context, q *textQueue, opt recipes.TenantsOptions) (all []recipes.TenantInfo, err error) {
	for tenant, err := range q.Tenants(ctx, opt) {
		if err != nil {
			return all, err
		}
		all = append(all, tenant)
	}
	return all, nil
}

func wantTenantNames(t *testing.T, ctx context.Context, q *textQueue, opt recipes.TenantsOptions, want ...string) {
	t.Helper()
	all, err := collectTenants(ctx, q, opt)
	var got []string
	for _, tenant := range all {
		got = append(got, tenant.Name)
	}
	if !slices.Equal(got, want) || err != nil {
		t.Errorf("%+v gives %q, %v, want %q", opt, got, err, want)
	}
}

func TestTenantsListsThoseWithJobsOrSettings(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{})
		must(t, errors.Join(q.SetTenantLimit(ctx, 4), q.Tenant("p").SetLimit(ctx, 2), q.Tenant("p").SetPaused(ctx, true)))
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{}, "p") // although the queue has no job yet
		enqueueFor(t, ctx, q, "aé-é/éah----")
		must(t, errors.Join(q.Tenant("h").Hold(ctx, time.Minute), q.Tenant("i").Hold(ctx, time.Minute)))
		_, err := q.Receive(ctx)
		must(t, err)

		got, err := collectTenants(ctx, q, recipes.TenantsOptions{})
		must(t, err)
		for i, tenant := range got {
			wantTenantStats(t, ctx, q.Tenant(tenant.Name), tenant.TenantStats)
			if (time.Until(tenant.HeldUntil) - time.Minute).Abs() < time.Second {
				got[i].Name, got[i].HeldUntil = tenant.Name+" held", time.Time{}
			}
		}
		info := func(name string, jobs, claimed, limit int, paused bool) recipes.TenantInfo {
			return recipes.TenantInfo{Name: name, TenantStats: recipes.TenantStats{Jobs: jobs, Claimed: claimed, Limit: limit, Paused: paused}}
		}
		want := []recipes.TenantInfo{
			info("/", 1, 0, 4, false), info("a", 2, 1, 4, false), info("h held", 1, 0, 4, false),
			info("i held", 0, 0, 4, false), info("p", 0, 0, 2, true), info("é", 3, 0, 4, false),
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{After: "j"}, "p", "é")
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Stopped: true}, "h", "i", "p")
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Stopped: true, After: "h"}, "i", "p")
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Largest: 3}, "é", "a", "/")
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Largest: 1000}, "é", "a", "/", "h")

		time.Sleep(time.Minute + time.Second)
		must(t, q.Tenant("p").SetPaused(ctx, false))
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Stopped: true})
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{}, "/", "a", "h", "p", "é")
	})
}

func TestTenantsContinuesBehindDeletedTenants(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		var got, want []string
		var ops []zk.Op
		for i := range 512 { // exactly two pages
			want = append(want, fmt.Sprintf("t/%03d", i))
			job, err := q.EnqueueOps(ctx, "", recipes.EnqueueOptions{Tenant: want[i]})
			must(t, err)
			ops = append(ops, job...)
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
		for tenant, err := range q.Tenants(ctx, recipes.TenantsOptions{}) {
			must(t, err)
			if got = append(got, tenant.Name); len(got)%64 == 0 {
				_, err := q.Tenant(tenant.Name).Cancel(ctx)
				must(t, err)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestTenantsRejectsBadOptions(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		for _, opt := range []recipes.TenantsOptions{
			{Largest: -1}, {Largest: 1001}, {Largest: 1 << 30}, {Largest: 1, Stopped: true}, {Largest: 1, After: "a"},
			{After: strings.Repeat("a", 4<<20)},
		} {
			_, err := collectTenants(ctx, q, opt)
			wants(t, err, zk.ErrBadArguments)
		}
		_, err := collectTenants(ctx, &textQueue{Session: s, Path: "/curator", Layout: recipes.Curator}, recipes.TenantsOptions{})
		wants(t, err, zk.ErrBadArguments)
	})
}

func TestTenantsNeedOnlyThePermissionToListEntries(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		hide := func(path string) {
			_, err := s.Txn(ctx, zk.OpSetACL(path, []zk.ACL{{Perm: zk.PermAll &^ zk.PermRead, Scheme: "world", ID: "anyone"}}, zk.AnyVersion))
			must(t, err)
		}
		wantRefused := func() {
			t.Helper()
			_, err := collectTenants(ctx, q, recipes.TenantsOptions{})
			wants(t, err, zk.ErrNoAuth)
			_, err = q.Tenant("a").Stats(ctx)
			wants(t, err, zk.ErrNoAuth)
		}
		must(t, q.Tenant("a").SetLimit(ctx, 1))
		hide("/jobs/tenant-controls")
		wantRefused()

		enqueueFor(t, ctx, q, "aab")
		for _, name := range names(t, ctx, s, "/jobs/entries") {
			hide("/jobs/entries/" + name)
		}
		wantTenantStats(t, ctx, q.Tenant("a"), recipes.TenantStats{Jobs: 2, Limit: 1})
		wantTenantNames(t, ctx, q, recipes.TenantsOptions{Largest: 5}, "a", "b")
		hide("/jobs/entries")
		wantRefused()
	})
}

func TestTenantsAndStatsReadNoJobs(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "operator")
		must(t, err)
		defer client.Close()
		enqueueFor(t, ctx, recipes.NewQueue[string](c.Member(0), "/jobs"), "aaab")
		for _, source := range []zk.SessionSource{c.Member(0), client} {
			q, before := recipes.NewQueue[string](source, "/jobs"), c.Member(0).Stats().Scanned
			wantTenantStats(t, ctx, q.Tenant("a"), recipes.TenantStats{Jobs: 3})
			wantTenantNames(t, ctx, q, recipes.TenantsOptions{}, "a", "b")
			if n := c.Member(0).Stats().Scanned - before; n != 0 {
				t.Errorf("%d znodes were scanned, want none", n)
			}
		}
	})
}
