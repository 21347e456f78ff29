// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
		if *b.Tenant != (tenantJSON{Name: "b", Limit: 2, LimitInherited: true}) || b.TenantLimit != 2 || b.Limit != 0 || b.Paused {
			t.Errorf("got %+v and %+v, want only the limit for each tenant", b, b.Tenant)
		}
		ask(h, "PATCH", "/api/v1/queues/q?tenant=a", `{"paused": false}`).wants(t, 204, "")
		if a := show("a").Tenant; a.Paused || !a.HeldUntil.IsZero() {
			t.Errorf("got %+v, want neither a pause nor a hold", a)
		}
	})
}

func TestTenantsAreListedOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, _ context.Context, h *Handler, _ *zk.Session) {
		list := func(query string) (names []string) {
			t.Helper()
			for after := ""; ; {
				page := as[struct {
					Tenants []tenantJSON
					Next    string
				}](t, ask(h, "GET", "/api/v1/tenants/q?"+query+"&after="+url.QueryEscape(after), "").wants(t, 200, ""))
				for _, tenant := range page.Tenants {
					names = append(names, fmt.Sprint(tenant.Name, ":", tenant.Items))
				}
				if after = page.Next; after == "" {
					return names
				}
			}
		}
		for _, tenant := range []string{"a", "c", "c", "c", "b%41", "b%41", "b\xff", "b\xffx"} {
			ask(h, "POST", "/api/v1/queues/q?tenant="+url.QueryEscape(tenant), "1").wants(t, 201, "")
		}
		if as[tenantPage](t, ask(h, "GET", "/api/v1/queues/q", "")).TenantsStopped {
			t.Error("the queue reports a stopped tenant, and has none")
		}
		ask(h, "PATCH", "/api/v1/queues/q?tenant=a", `{"hold": "1h"}`).wants(t, 204, "")
		ask(h, "PATCH", "/api/v1/queues/q?tenant=d", `{"paused": true}`).wants(t, 204, "")
		for query, want := range map[string]string{
			"limit=1": "a:1 b%41:2 b\ufffd:1 b\ufffdx:1 c:3 d:0", "stopped&limit=1": "a:1 d:0", "largest=2": "c:3 b%41:2",
		} {
			if got := strings.Join(list(query), " "); got != want {
				t.Errorf("%s: got %q, want %q", query, got, want)
			}
		}
		for _, route := range []string{"queues/q", "recipes/"} {
			if r := ask(h, "GET", "/api/v1/"+route, ""); !strings.Contains(string(r.body), `"tenantsStopped":true`) {
				t.Errorf("%s: got %s, want tenantsStopped", route, r.body)
			}
		}
	})
}

func TestOneTenantsJobsAreChangedOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		enqueue := func(query string, tenants ...string) {
			for _, tenant := range tenants {
				ask(h, "POST", "/api/v1/queues/"+query+"&tenant="+url.QueryEscape(tenant), `"`+tenant+`"`).wants(t, 201, "")
			}
		}
		list := func(query string) tenantPage {
			return as[tenantPage](t, ask(h, "GET", "/api/v1/queues/"+query, "").wants(t, 200, ""))
		}
		change := func(route, body string, want int) {
			t.Helper()
			got := as[struct{ Count, Moved int }](t, ask(h, "POST", "/api/v1/"+route, body).wants(t, 200, ""))
			if got.Count+got.Moved != want {
				t.Errorf("%s %s: got %+v, want %d", route, body, got, want)
			}
		}
		q := recipes.NewQueue[string](s, "/q")
		enqueue("q?", "a;é", "a;é", "b", "c", "d")
		failJobs(ctx, q)
		found := as[struct {
			Queues []jobjson.DeadLetters
			Tenant string
		}](t, ask(h, "GET", "/api/v1/dead-letters/q?tenant=a%3Bé", ""))
		if !slices.Equal(found.Queues, []jobjson.DeadLetters{{Path: "/dead", Count: 2}}) || found.Tenant != "a;é" {
			t.Errorf("got %+v, want the tenant's 2 dead letters", found)
		}
		for range 2 { // the second time, the queue also has other jobs
			if got := list("dead?tenant=b").Tenant; got.DeadLetters != 1 {
				t.Errorf("got %+v, want 1 dead letter", got)
			}
			enqueue("dead?", "b")
		}
		change("redrive/dead", `{"tenant": "a;é", "all": true}`, 2)
		change("purge/dead", `{"tenant": "c", "status": "failed"}`, 1)
		enqueue("q?delay=1h", "b", "c")
		change("run-now/q", `{"tenant": "b", "status": "scheduled"}`, 1)

		jobs := list("q").Jobs
		ask(h, "POST", "/api/v1/purge/q", fmt.Sprintf(`{"tenant": "a;é", "jobs": [%q, %q]}`, jobs[1].Name, jobs[2].Name)).wants(t, 400, "")
		change("purge/q", fmt.Sprintf(`{"tenant": "a;é", "jobs": [%q], "follow": true}`, jobs[1].Name), 1)
		running, err := q.Receive(ctx)
		must(t, err)
		cancel := "/api/v1/jobs/q?job=" + url.QueryEscape(jobs[0].Name)
		ask(h, "DELETE", cancel, "").wants(t, 204, "")
		ask(h, "DELETE", cancel, "").wants(t, 404, "NoNode")
		if running.Ack(ctx) == nil {
			t.Error("the running job was not canceled")
		}
		for _, want := range []int{4, 0} {
			change("delete-tenant/q", `{"tenant": "b", "deadLetterQueues": ["/dead"]}`, want)
		}
		if got := append(list("q?status=scheduled").data(), list("dead").data()...); !slices.Equal(got, []string{`"c"`, `"d"`}) {
			t.Errorf("got %q, want the job of c and the dead letter of d", got)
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
			{"POST", "purge/q", `{"tenant": "", "status": "waiting"}`},
			{"POST", "purge/q", `{"tenant": null, "status": "waiting"}`},
			{"POST", "purge/q", `{"tenant": 7, "status": "waiting"}`},
			{"POST", "purge/q", `{"tenant": "a"}`},
			{"POST", "purge/q", `{"tenant": "a", "status": "done"}`},
			{"POST", "purge/q", `{"tenant": "b", "id": "one"}`},
			{"POST", "run-now/q", `{"tenant": "", "status": "delayed"}`},
			{"POST", "redrive/q", `{"tenant": null, "all": true, "to": "/other"}`},
			{"POST", "redrive/q", `{"tenant": "b", "id": "one", "to": "/other"}`},
			{"POST", "delete-tenant/q", `{}`},
			{"POST", "delete-tenant/q", `{"tenant": ""}`},
			{"POST", "delete-tenant/q", `{"tenant": "a", "deadLetterQueues": [""]}`},
			{"DELETE", "jobs/q?tenant=a&job=x", ""},
			{"DELETE", "jobs/q?job=x", ""},
			{"GET", "tenants/q?largest=0", ""},
			{"GET", "tenants/q?largest=1001", ""},
			{"GET", "tenants/q?largest=1&stopped", ""},
			{"GET", "tenants/q?largest=1&limit=1", ""},
			{"GET", "tenants/q?limit=1001", ""},
			{"GET", "dead-letters/q?tenant=", ""},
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
		ask(h, "GET", "/api/v1/tenants/q", "").wants(t, 504, "")
		ask(h, "GET", "/api/v1/queues/q", "").wants(t, 200, "")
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

func TestTenantsSayWhetherTheirLimitIsInherited(t *testing.T) {
	ctx, m, _ := single(t, zk.Config{})
	q := recipes.NewQueue[int](m, "/q")
	_, err := q.Enqueue(ctx, 1, recipes.EnqueueOptions{Tenant: "plain"})
	must(t, errors.Join(err, q.SetTenantLimit(ctx, 3), q.Tenant("own/3").SetLimit(ctx, 3),
		q.Tenant("paused").SetPaused(ctx, true), q.Tenant("both").SetPaused(ctx, true), q.Tenant("both").SetLimit(ctx, 3)))
	got := map[string]bool{}
	page := ask(&Handler{Member: m, Auth: Local(Read)}, "GET", "/api/v1/tenants/q", "").wants(t, 200, "")
	for _, tenant := range as[struct{ Tenants []tenantJSON }](t, page).Tenants {
		got[tenant.Name] = tenant.LimitInherited
	}
	if want := map[string]bool{"plain": true, "paused": true, "own/3": false, "both": false}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
