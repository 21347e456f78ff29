// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
)

func TestRunNowAndPurgeOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		list := func(status string, want int) []jobjson.Job {
			t.Helper()
			jobs := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?status="+status, "").wants(t, 200, "")).Jobs
			if len(jobs) != want {
				t.Fatalf("%s: got %+v, want %d jobs", status, jobs, want)
			}
			return jobs
		}
		change := func(route, body string, want int) {
			t.Helper()
			if r := ask(h, "POST", "/api/v1/"+route+"/mail", body).wants(t, 200, ""); as[struct{ Count int }](t, r).Count != want {
				t.Errorf("%s %s: got %s, want a count of %d", route, body, r.body, want)
			}
		}
		ask(h, "POST", "/api/v1/queues/mail", `{"kind": "welcome", "args": null}`).wants(t, 201, "")
		m, err := recipes.NewQueue[any](s, "/mail").Receive(ctx)
		must(t, err)
		if job := list("running", 1)[0]; job.Kind != "welcome" || !strings.HasPrefix(job.Runner, h.Member.ID()+" ") || job.Started.IsZero() {
			t.Errorf("got %+v, want kind welcome, on this member, with its start", job)
		}
		must(t, m.Nack(ctx, time.Hour))
		for i, data := range []string{`{"args": "no kind"}`, `{"kind": 1, "args": 1}`, `{"Kind": "a", "Args": 1}`, `["kind"]`, `{`} {
			ask(h, "POST", fmt.Sprint("/api/v1/queues/mail?delay=1h&id=", i), data).wants(t, 201, "")
		}
		scheduled := list("scheduled", 5)
		if slices.ContainsFunc(scheduled, func(job jobjson.Job) bool { return job.Kind != "" }) {
			t.Errorf("got %+v, want no kinds", scheduled)
		}
		list("delayed", 6)
		list("retrying", 1)
		change("run-now", `{"status": "retrying"}`, 1)
		change("run-now", `{"id": "0"}`, 1)
		change("run-now", fmt.Sprintf(`{"jobs": [%q]}`, scheduled[1].Name), 1)
		list("waiting", 3)
		change("purge", `{"status": "waiting"}`, 3)
		r := ask(h, "POST", "/api/v1/purge/mail", fmt.Sprintf(`{"jobs": [%q, %q]}`, scheduled[2].Name, scheduled[1].Name))
		if p := as[problem](t, r.wants(t, 404, "NoNode")); p.Count != 1 {
			t.Errorf("got %s, want a count of 1", r.body)
		}
		change("purge", `{"id": "3"}`, 1)

		before := h.Member.Applied()
		for _, route := range []string{"run-now", "purge"} {
			for _, body := range []string{
				``, `{}`, `{"jobs": []}`, `{"all": true}`, `{"status": "running"}`, `{"status": "Delayed"}`, `{"jobs": ["../x"]}`,
				`{"jobs": [], "status": "delayed"}`, `{"id": "4", "status": "delayed"}`, `{"id": "", "status": "delayed"}`,
			} {
				if r := ask(h, "POST", "/api/v1/"+route+"/mail", body); r.StatusCode != 400 {
					t.Errorf("%s %s: got %s, want status 400", route, body, r.body)
				}
			}
			ask(&Handler{Member: h.Member, Auth: Local(Read)}, "POST", "/api/v1/"+route+"/mail", `{"status": "delayed"}`).wants(t, 403, "ReadOnly")
		}
		if h.Member.Applied() != before {
			t.Error("a refused request has written")
		}
	})
}

func TestRetriesOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q := recipes.NewQueue[int](s, "/mail")
		must(t, q.PutAll(ctx, 1, 2, 3))
		working, stop := context.WithTimeout(ctx, 2*time.Second)
		defer stop()
		q.Work(working, 1, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error { return errors.New("down") })
		r := ask(h, "GET", "/api/v1/queues/mail?status=retrying&limit=2&count", "").wants(t, 200, "")
		page := as[struct {
			Retrying, Count int
			Jobs            []jobjson.Job
		}](t, r)
		if page.Retrying != 3 || page.Count != 3 || len(page.Jobs) != 2 || page.Jobs[0].Error != "down" ||
			page.Jobs[0].Created.Sub(page.Jobs[0].Enqueued).Round(time.Second) != time.Second {
			t.Fatalf("got %s, want two of three retries, with their error and age", r.body)
		}
		for i, route := range []string{"run-now", "purge"} {
			r := ask(h, "POST", "/api/v1/"+route+"/mail", fmt.Sprintf(`{"jobs": ["entry-100-0000000000.1", %q]}`, page.Jobs[i].Name))
			if as[problem](t, r.wants(t, 404, "NoNode")).Count != 1 {
				t.Errorf("%s: got %s, want a count of 1 in spite of a name that has changed", route, r.body)
			}
			for path, want := range map[string]string{"/mail": "", "/mial": jobjson.UnusedWarning} {
				r := ask(h, "POST", "/api/v1/"+route+path, `{"status": "scheduled"}`).wants(t, 200, "")
				if as[struct{ Warning string }](t, r).Warning != want {
					t.Errorf("%s %s: got %s, want the warning %q", route, path, r.body, want)
				}
			}
		}
	})
}

func TestQueueNamesItsDeadLetters(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator} {
		withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
			dead := &recipes.Queue[string]{Session: s, Path: "/dead", Layout: layout}
			for path, jobs := range map[string][]string{"/shop/mail": {"a", "b"}, "/bills": {"c"}} {
				q := recipes.NewQueue[string](s, path)
				must(t, q.PutAll(ctx, jobs...))
				working, stop := context.WithTimeout(ctx, time.Second)
				q.Work(working, 1, recipes.Retry[string]{Failed: dead}, func(context.Context, *recipes.Message[string]) error { return recipes.ErrGiveUp })
				stop()
			}
			has := func(path string, want ...jobjson.DeadLetters) {
				t.Helper()
				r := ask(h, "GET", "/api/v1/dead-letters"+path, "").wants(t, 200, "")
				if got := as[struct{ Queues []jobjson.DeadLetters }](t, r).Queues; !slices.Equal(got, want) {
					t.Errorf("layout %v, %s: got %v, want %v", layout, path, got, want)
				}
			}
			has("/shop/mail", jobjson.DeadLetters{Path: "/dead", Count: 2})
			has("/bills", jobjson.DeadLetters{Path: "/dead", Count: 1})
			has("/dead")
			ask(h, "POST", "/api/v1/purge/dead", `{"status": "failed"}`).wants(t, 200, "")
			has("/shop/mail")
		})
	}
}

func TestGivenUpJobsAndOutcomesOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ask(h, "POST", "/api/v1/queues/mail?id=a&keep=1h", `"a"`).wants(t, 201, "")
		working, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		recipes.NewQueue[string](s, "/mail").Work(working, 1, recipes.Retry[string]{},
			func(context.Context, *recipes.Message[string]) error { return recipes.ErrGiveUp })
		found := as[struct{ Queues []jobjson.DeadLetters }](t, ask(h, "GET", "/api/v1/dead-letters/mail", "")).Queues
		if want := []jobjson.DeadLetters{{Path: "/mail/zk-given-up", Count: 1}}; !slices.Equal(found, want) {
			t.Errorf("got %v, want %v", found, want)
		}
		for _, want := range []int{1, 0} {
			if page := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail", "")); page.Outcomes != want {
				t.Errorf("got %d outcomes, want %d", page.Outcomes, want)
			}
			ask(h, "POST", "/api/v1/purge/mail", `{"status": "failed"}`).wants(t, 200, "")
		}
		ask(h, "POST", "/api/v1/redrive/mail/zk-given-up", `{"id": "a", "to": "/mail"}`).wants(t, 200, "")
		ask(h, "GET", "/api/v1/jobs/mail?id=a", "").wants(t, 200, "")
	})
}

func TestPagesListARetriedJobOnce(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q := recipes.NewQueue[int](s, "/mail")
		must(t, q.PutAll(ctx, 1, 2))
		first := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?limit=1", ""))
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Hour))
		rest := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?after="+first.Next, ""))
		if len(rest.Jobs) != 1 || *rest.Jobs[0].Data != "2" {
			t.Errorf("got %+v, want only the second job", rest.Jobs)
		}
	})
}
