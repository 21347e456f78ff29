// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type tenantPage struct {
	jobPage
	Tenant *tenantJSON
	Count  int
}

func (p tenantPage) data() (list []string) {
	for _, job := range p.Jobs {
		list = append(list, *job.Data)
	}
	return list
}

func TestTenantsJobsOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		const name = "a/b;c,d &é"
		tenant := "tenant=" + url.QueryEscape(name)
		list := func(query string) tenantPage {
			t.Helper()
			return as[tenantPage](t, ask(h, "GET", "/api/v1/queues/q?"+query, "").wants(t, 200, ""))
		}
		ask(h, "POST", "/api/v1/queues/q?id=one&priority=-2&"+tenant, "1").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?tenant=a", "2").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q", "3").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?delay=1h&"+tenant, "4").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?"+tenant, "5").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?priority=-1&"+tenant, "6").wants(t, 201, "")
		q := recipes.NewQueue[int](s, "/q")
		running, err := q.Receive(ctx)
		must(t, err)
		retried, err := q.Receive(ctx)
		must(t, err)
		must(t, retried.Nack(ctx, time.Hour))

		first := list(tenant + "&limit=3&count")
		if want := (tenantJSON{Name: name, Items: 4, Taken: 1}); first.Tenant == nil || *first.Tenant != want || first.Items != 6 || first.Count != 4 {
			t.Errorf("got %+v and %+v, want %+v in a queue of 6", first, first.Tenant, want)
		}
		for query, want := range map[string][]string{
			"limit=3": {"1", "4", "5"}, "after=" + url.QueryEscape(first.Next): {"6"},
			"status=running": {"1"}, "status=waiting": {"5"}, "status=delayed": {"4", "6"},
			"status=scheduled": {"4"}, "status=retrying": {"6"}, "status=failed": nil,
		} {
			if got := list(tenant + "&" + query).data(); !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", query, got, want)
			}
		}
		if job := as[jobjson.Job](t, ask(h, "GET", "/api/v1/jobs/q?id=one", "")); job.Tenant != name {
			t.Errorf("got %+v, want the tenant %q", job, name)
		}

		if r := ask(h, "DELETE", "/api/v1/jobs/q?"+tenant, "").wants(t, 200, ""); as[struct{ Count int }](t, r).Count != 4 {
			t.Errorf("got %s, want 4 canceled jobs", r.body)
		}
		if left := list(""); !slices.Equal(left.data(), []string{"2", "3"}) || left.Tenant != nil || running.Ack(ctx) == nil {
			t.Errorf("got %+v, want only the jobs of others", left)
		}
	})
}

func TestTenantsSettingsOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, _ context.Context, h *Handler, _ *zk.Session) {
		ask(h, "POST", "/api/v1/queues/q?tenant=a", "1").wants(t, 201, "")
		ask(h, "PATCH", "/api/v1/queues/q", `{"tenantLimit": 2}`).wants(t, 204, "")
		for _, body := range []string{`{"limit": 5}`, `{"paused": true}`, `{"hold": "10m"}`} {
			ask(h, "PATCH", "/api/v1/queues/q?tenant=a", body).wants(t, 204, "")
		}
		show := func(tenant string) tenantPage {
			return as[tenantPage](t, ask(h, "GET", "/api/v1/queues/q?tenant="+tenant, ""))
		}
		a, b := show("a"), show("b")
		if a.Tenant.Limit != 5 || !a.Tenant.Paused || time.Until(a.Tenant.HeldUntil).Round(time.Minute) != 10*time.Minute {
			t.Errorf("got %+v, want a limit of 5, a pause and a hold of 10m", a.Tenant)
		}
		if *b.Tenant != (tenantJSON{Name: "b", Limit: 2}) || b.TenantLimit != 2 || b.Limit != 0 || b.Paused {
			t.Errorf("got %+v and %+v, want only the limit for each tenant", b, b.Tenant)
		}
		ask(h, "PATCH", "/api/v1/queues/q?tenant=a", `{"paused": false}`).wants(t, 204, "")
		if a := show("a").Tenant; a.Paused || !a.HeldUntil.IsZero() {
			t.Errorf("got %+v, want neither a pause nor a hold", a)
		}
	})
}

// A request that is meant for a tenant must never act on the whole queue.
func TestTenantRequestsAreChecked(t *testing.T) {
	withHandler(t, func(t *testing.T, _ context.Context, h *Handler, _ *zk.Session) {
		ask(h, "POST", "/api/v1/queues/q?tenant=a&id=one", "1").wants(t, 201, "")
		for _, r := range [][3]string{
			{"GET", "queues/q?tenant=", ""},
			{"GET", "queues/q?tenant=a&status=done", ""},
			{"GET", "queues/q?tenant=a&after=x", ""},
			{"POST", "queues/q?tenant=" + strings.Repeat("a", 129), "1"},
			{"POST", "queues/c?tenant=a&layout=curator", "1"},
			{"POST", "queues/q?replace", "1"},
			{"PATCH", "queues/q?tenant=", `{"paused": true}`},
			{"PATCH", "queues/q", `{"tenant": "a", "paused": true}`},
			{"PATCH", "queues/q", `{"hold": "1m"}`},
			{"PATCH", "queues/q", `{"limit": 1, "tenantLimit": 1}`},
			{"PATCH", "queues/q", `{"tenantLimit": -1}`},
			{"PATCH", "queues/q?tenant=a", `{"tenantLimit": 1}`},
			{"PATCH", "queues/q?tenant=a", `{"limit": 1, "paused": true}`},
			{"PATCH", "queues/q?tenant=a", `{"hold": "0s"}`},
			{"PATCH", "queues/q?tenant=a", `{"hold": "soon"}`},
			{"DELETE", "jobs/q?tenant=", ""},
			{"DELETE", "jobs/q?tenant=a&id=one", ""},
			{"DELETE", "jobs/q?tenant=a", `{"status": "waiting"}`},
			{"POST", "purge/q?tenant=b", `{"status": "waiting"}`},
			{"POST", "run-now/q?tenant=b", `{"status": "delayed"}`},
			{"POST", "redrive/q?tenant=b", `{"all": true}`},
		} {
			ask(h, r[0], "/api/v1/"+r[1], r[2]).wants(t, 400, "")
		}
		page := as[tenantPage](t, ask(h, "GET", "/api/v1/queues/q?tenant=a", ""))
		if *page.Tenant != (tenantJSON{Name: "a", Items: 1}) || page.Items != 1 || page.Paused || page.Limit != 0 {
			t.Errorf("got %+v and %+v, want the queue unchanged", page, page.Tenant)
		}
	})
}

func TestTenantsListingWithoutALeaderEnds(t *testing.T) {
	zktest.Run(t, 3, quiet, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		h := &Handler{Member: c.Member(0), Auth: Local(Write)}
		ask(h, "POST", "/api/v1/queues/q?tenant=a", "1").wants(t, 201, "")
		must(t, c.Member(1).Close())
		must(t, c.Member(2).Close())
		time.Sleep(3 * time.Second)
		ask(h, "GET", "/api/v1/queues/q?tenant=a", "").wants(t, 504, "")
	})
}

func TestJobIsReplacedOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ask(h, "POST", "/api/v1/queues/q?id=a", "1").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?id=a&replace", "2").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/q?id=a&replace=false", "3").wants(t, 200, "")
		if job, err := recipes.NewQueue[int](s, "/q").Receive(ctx); err != nil || job.Value != 2 {
			t.Fatalf("got %+v, %v, want the second job", job, err)
		}
		ask(h, "POST", "/api/v1/queues/q?id=a&replace", "4").wants(t, 409, "Claimed")
	})
}

func TestQueueIsFoundByItsTenantsSettings(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		must(t, recipes.NewQueue[int](s, "/held").Tenant("a").Hold(ctx, time.Hour))
		must(t, recipes.NewQueue[int](s, "/limited").SetTenantLimit(ctx, 3))
		must(t, recipes.NewQueue[int](s, "/paused").Tenant("entry-100-0000000001").SetPaused(ctx, true))
		_, err := s.Create(ctx, "/other/tenant-controls/acme", nil, zk.Parents)
		must(t, err)
		found := as[struct {
			Recipes []struct {
				Path, Kind  string
				TenantLimit int
			}
		}](t, ask(h, "GET", "/api/v1/recipes/", "").wants(t, 200, "")).Recipes
		var got []string
		for _, r := range found {
			got = append(got, r.Kind+" "+r.Path)
		}
		if want := []string{"queue /held", "queue /limited", "queue /paused"}; !slices.Equal(got, want) || found[1].TenantLimit != 3 {
			t.Errorf("got %+v, want %q, the second with a tenantLimit of 3", found, want)
		}
	})
}
