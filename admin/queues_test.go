// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type jobPage struct {
	queueJSON
	Jobs []jobJSON
	Next string
}

// withHandler runs a test in virtual time, on one member.
func withHandler(t *testing.T, test func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session)) {
	zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		test(t, ctx, &Handler{Member: c.Member(0), Auth: Local(Write)}, s)
	})
}

// failJobs moves all jobs of a queue to /dead.
func failJobs(ctx context.Context, q *recipes.Queue[string]) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	q.Work(ctx, 1, recipes.Retry[string]{Times: 2, Failed: recipes.NewQueue[string](q.Session, "/dead")},
		func(context.Context, *recipes.Message[string]) error { return errors.New("smtp is down") })
}

func TestQueueOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ask(h, "POST", "/api/v1/queues/mail?key=a", `"a"`).wants(t, 201, "")
		if r := ask(h, "POST", "/api/v1/queues/mail?key=a&window=5m", `"again"`).wants(t, 200, ""); as[struct{ Added bool }](t, r).Added {
			t.Error(r.body)
		}
		ask(h, "POST", "/api/v1/queues/mail", "\xff").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/mail?delay=1h", `"later"`).wants(t, 201, "")
		first := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?limit=2", "").wants(t, 200, ""))
		rest := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?after="+url.QueryEscape(first.Next), ""))
		if first.Items != 3 || len(first.Jobs) != 2 || len(rest.Jobs) != 1 || rest.Next != "" || rest.Jobs[0].Due.IsZero() {
			t.Fatalf("%+v, then %+v", first, rest)
		}

		mail := recipes.NewQueue[string](s, "/mail")
		failJobs(ctx, mail)
		dead := as[jobPage](t, ask(h, "GET", "/api/v1/queues/dead", ""))
		if dead.DeadLetters != 2 || len(dead.Jobs) != 2 {
			t.Fatalf("%+v", dead)
		}
		bad, failed := dead.Jobs[0], dead.Jobs[1]
		if *bad.Data != "/w==" || bad.Encoding != "base64" || !strings.Contains(bad.Error, "cannot decode") ||
			*failed.Data != `"a"` || failed.Error != "smtp is down" || failed.Attempts != 2 || failed.Source != "/mail" {
			t.Errorf("%+v", dead.Jobs)
		}
		one := fmt.Sprintf(`{"jobs": [%q]}`, failed.Name)
		if r := ask(h, "POST", "/api/v1/redrive/dead", one).wants(t, 200, ""); as[struct{ Moved int }](t, r).Moved != 1 {
			t.Error(r.body)
		}
		ask(h, "POST", "/api/v1/redrive/dead", one).wants(t, 404, "NoNode")
		m, err := mail.Receive(ctx)
		must(t, err)
		ask(h, "DELETE", "/api/v1/queues/mail?job="+nameOf(m.Path()), "").wants(t, 409, "Claimed")
		ask(h, "DELETE", "/api/v1/queues/dead?job="+url.QueryEscape(bad.Name), "").wants(t, 204, "")

		ask(h, "POST", "/api/v1/queues/dead", `"no source"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/redrive/dead", `{"all": true}`).wants(t, 409, "Mismatch")
		ask(h, "POST", "/api/v1/redrive/dead", `{"all": true, "to": "/other"}`).wants(t, 200, "")
		if job, err := recipes.NewQueue[string](s, "/other").Take(ctx); job != "no source" || err != nil {
			t.Errorf("%q, %v", job, err)
		}
	})
}

// A redrive into a full queue stops at its time limit, and reports its
// progress.
func TestRedriveTimesOut(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		mail := recipes.NewQueue[string](s, "/mail")
		must(t, mail.PutAll(ctx, "a", "b"))
		mail.MaxItems = 1
		failJobs(ctx, mail)
		r := ask(h, "POST", "/api/v1/redrive/dead?wait=5s", `{"all": true}`).wants(t, 504, "Timeout")
		if p := as[problem](t, r); p.Moved != 1 || p.MaybeApplied {
			t.Error(r.body)
		}
	})
}

func TestQueueLayoutsOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ask(h, "POST", "/api/v1/queues/old?layout=curator", `"a"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/old", `"b"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/old?layout=kazoo", `"c"`).wants(t, 409, "Mismatch")
		ask(h, "POST", "/api/v1/queues/old?delay=1s", `"c"`).wants(t, 400, "BadArguments")
		old := &recipes.Queue[string]{Session: s, Path: "/old", Layout: recipes.Curator}
		_, err := old.Receive(ctx)
		must(t, err)
		list := as[recipePage](t, ask(h, "GET", "/api/v1/recipes/", "")).Recipes
		if len(list) != 1 || list[0].Layout != "curator" || list[0].Items != 2 || list[0].Taken != 1 {
			t.Errorf("%+v", list)
		}
	})
}

func TestQueueRequestsAreChecked(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		must(t, recipes.NewQueue[string](s, "/mail").Put(ctx, "a"))
		_, err := s.Do(ctx, zk.OpCreate("/secret", nil, 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("a:b")}))
		must(t, err)
		before := h.Member.Applied()
		for _, c := range []struct {
			method, target, body string
			status               int
		}{
			{"POST", "queues/", "1", 400}, {"POST", "queues/mail?key=", "1", 400}, {"POST", "queues/mail?window=1h", "1", 400},
			{"POST", "queues/mail?key=k&window=0", "1", 400}, {"POST", "queues/mail?delay=soon", "1", 400},
			{"POST", "queues/mail/entries", "1", 409}, {"GET", "queues/mail?limit=0", "", 400},
			{"DELETE", "queues/mail", "", 400}, {"DELETE", "queues/mail?job=../x", "", 400},
			{"POST", "redrive/mail", `{}`, 400}, {"POST", "redrive/mail", `{"jobs": []}`, 400},
			{"POST", "redrive/mail", `{"all": true, "jobs": ["x"]}`, 400}, {"POST", "redrive/mail", `{"all": true, "to": ""}`, 400},
			{"POST", "redrive/mail?wait=0", `{"all": true}`, 400}, {"GET", "recipes/?kind=lock,", "", 400},
			{"GET", "queues/secret", "", 403}, {"POST", "queues/secret", "1", 403},
		} {
			if r := ask(h, c.method, "/api/v1/"+c.target, c.body); r.StatusCode != c.status {
				t.Errorf("%s %s %s: %s", c.method, c.target, c.body, r.body)
			}
		}
		ask(&Handler{Member: h.Member}, "POST", "/api/v1/queues/mail", "1").wants(t, 403, "ReadOnly")
		if h.Member.Applied() != before {
			t.Error("a refused request has written")
		}
	})
}

// runOnce lets a scheduled job run once.
func runOnce(ctx context.Context, s *zk.Session, path string, result error) {
	ctx, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	recipes.NewCron(s, path, recipes.Every(time.Minute)).Run(ctx, func(context.Context, *recipes.Tick) error { return result })
}

// All 1,000 locks are listed, and so are the queue and the schedule that follow
// them.
func TestRecipesArePaged(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		var want []string
		for i := range 1000 {
			want = append(want, fmt.Sprintf("/locks/%04d", i))
			_, err := (&recipes.Lock{Session: s, Path: want[i], Data: fmt.Appendf(nil, "Holder %d.", i)}).Acquire(ctx)
			must(t, err)
		}
		must(t, recipes.NewQueue[string](s, "/z/deep/mail").Put(ctx, "a"))
		runOnce(ctx, s, "/z/report", errors.New("no disk"))
		want = append(want, "/z/deep/mail", "/z/report")
		get := func(query string) recipePage {
			return as[recipePage](t, ask(h, "GET", "/api/v1/recipes/?"+query, "").wants(t, 200, ""))
		}
		var got []string
		for after, more := "", true; more; more = after != "" {
			page := get("limit=334&after=" + after)
			for _, r := range page.Recipes {
				got = append(got, r.Path)
			}
			if after = page.Next; page.Total != len(want) || page.Complete != (after == "") {
				t.Fatalf("total %d, complete %v, next %q", page.Total, page.Complete, after)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d recipes, the last are %q", len(got), got[len(got)-3:])
		}
		if page := get("match=HOLDER+999."); page.Total != 1 || page.Recipes[0].Path != "/locks/0999" {
			t.Errorf("%+v", page)
		}
		page := get("kind=queue,schedule")
		if len(page.Recipes) != 2 || page.Recipes[0].Items != 1 || page.Recipes[1].Schedule.Error != "no disk" ||
			!strings.HasPrefix(page.Recipes[1].Schedule.Token, "0x") {
			t.Errorf("%+v", page)
		}
	})
}

func TestRecipeMetrics(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		scrape := func(want map[string]string) map[string]string {
			t.Helper()
			got := series(t, ask(h, "GET", "/metrics", "").body)
			for name, value := range want {
				if !strings.HasPrefix(got[name], value) {
					t.Errorf("%s is %q, want %s", name, got[name], value)
				}
			}
			return got
		}
		mail := recipes.NewQueue[string](s, "/mail")
		must(t, mail.PutAll(ctx, "a", "b"))
		time.Sleep(7500 * time.Millisecond)
		scrape(map[string]string{`zk_queue_jobs{queue="/mail"}`: "2", `zk_queue_age_seconds{queue="/mail"}`: "7."})
		failJobs(ctx, mail)
		must(t, s.DeleteTree(ctx, "/mail"))
		runOnce(ctx, s, "/report", nil)
		must(t, recipes.NewLock(s, "/locks/a").Do(ctx, func(context.Context, *recipes.Held) error { return nil }))
		scrape(map[string]string{
			`zk_queue_jobs{queue="/mail"}`: "0", `zk_queue_dead_letters{queue="/dead"}`: "2",
			`zk_job_duration_seconds_count{queue="/mail",outcome="error"}`:    "4",
			`zk_cron_duration_seconds_count{schedule="/report",outcome="ok"}`: "1",
			`zk_cron_last_success_timestamp_seconds{schedule="/report"}`:      "9.46",
			`zk_lock_wait_seconds_count{dir="/locks",outcome="ok"}`:           "1",
		})

		_, err := s.Do(ctx, zk.OpCreate("/a-secret/entries/entry-100-", nil, zk.Sequential|zk.Parents).
			WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("a:b")}))
		must(t, err)
		for i := range 120 {
			must(t, recipes.NewQueue[int](s, fmt.Sprint("/many/", i)).Put(ctx, i))
		}
		queues := 0
		for name := range scrape(map[string]string{`zk_recipes_omitted{kind="queue"}`: "21"}) {
			if strings.HasPrefix(name, "zk_queue_jobs") {
				queues++
			}
			if strings.Contains(name, "secret") {
				t.Errorf("%s is public", name)
			}
		}
		if queues != maxLabeled {
			t.Errorf("%d queues have metrics", queues)
		}
	})
}
