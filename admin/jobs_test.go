// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// work runs a worker on /mail for a while. A job's value says what it does.
func work(ctx context.Context, s *zk.Session, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	recipes.NewQueue[string](s, "/mail").Work(ctx, 2, recipes.Retry[string]{After: time.Hour},
		func(ctx context.Context, m *recipes.Message[string]) error {
			switch m.Value {
			case "fail":
				return errors.New("smtp is down")
			case "hang":
				<-ctx.Done()
			}
			m.Result = []byte("\xff")
			return ctx.Err()
		})
}

func TestJobByIDOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		route := func(id string) string { return "/api/v1/jobs/mail?id=" + url.QueryEscape(id) }
		job := func(id string) jobjson.Job { return as[jobjson.Job](t, ask(h, "GET", route(id), "").wants(t, 200, "")) }
		const odd = "a/b, 100%"
		all := "/api/v1/queues/mail?key=k&window=1m&delay=1s&keep=1h&orderKey=ada&priority=-5&id=" + url.QueryEscape(odd)
		ask(h, "POST", all, `"ok"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/mail?id=f", `"fail"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/mail?id=f", `"fail"`).wants(t, 200, "")
		ask(h, "POST", "/api/v1/queues/mail?id=h&keep=1h", `"hang"`).wants(t, 201, "")
		if j := job(odd); j.ID != odd || j.Status != "delayed" || j.OrderKey != "ada" || j.Priority != -5 || *j.Data != `"ok"` {
			t.Errorf("got %+v, want the delayed job %q with key ada and priority -5", j, odd)
		}

		done := make(chan struct{})
		go func() { defer close(done); work(ctx, s, 10*time.Second) }()
		defer func() { <-done }()
		time.Sleep(5 * time.Second)
		if j := job(odd); j.Status != "done" || j.Result == nil || *j.Result != "/w==" || j.ResultEncoding != "base64" || j.Data != nil {
			t.Errorf("got %+v, want done, with a result in base64 and no data", j)
		}
		if j := job("f"); j.Status != "delayed" || j.Error != "smtp is down" || j.Attempts != 1 {
			t.Errorf("got %+v, want delayed, with the error of one attempt", j)
		}
		if j := job("h"); j.Status != "running" {
			t.Errorf("got %+v, want running", j)
		}
		ask(h, "DELETE", route("h"), "").wants(t, 204, "")
		ask(h, "DELETE", route("h"), "").wants(t, 404, "NoNode")
		if j := job("h"); j.Status != "canceled" {
			t.Errorf("got %+v, want canceled", j)
		}
		ask(h, "DELETE", route("f"), "").wants(t, 204, "")
		ask(h, "GET", route("f"), "").wants(t, 404, "NoNode")
	})
}

func TestKindsShareAKeyButNotAnIDOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, _ context.Context, h *Handler, _ *zk.Session) {
		const receipt, ship = `{"kind": "receipt", "args": 17}`, `{"kind": "ship"}`
		for _, status := range []int{201, 200} {
			ask(h, "POST", "/api/v1/queues/pool?key=order", receipt).wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/pool?key=order", ship).wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/pool?id=order", receipt).wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/pool?id=order", ship).wants(t, 409, "Mismatch")
		}
	})
}

func TestTenantsShareAKeyButNotAnIDOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, _ context.Context, h *Handler, _ *zk.Session) {
		for _, status := range []int{201, 200} {
			ask(h, "POST", "/api/v1/queues/q?tenant=a&key=7", "1").wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/q?tenant=b&key=7", "1").wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/q?tenant=a&id=7", "1").wants(t, status, "")
			ask(h, "POST", "/api/v1/queues/q?tenant=b&id=7", "1").wants(t, 409, "Mismatch")
			ask(h, "POST", "/api/v1/queues/q?tenant=b&id=7&replace=true", "1").wants(t, 409, "Mismatch")
		}
	})
}

// Looking up a job needs the leader, so it must not wait for one forever.
func TestJobLookupTimesOut(t *testing.T) {
	zktest.Run(t, 3, quiet, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		c.Isolate(0)
		time.Sleep(5 * time.Second)
		ask(&Handler{Member: c.Member(0), Auth: Local(Read)}, "GET", "/api/v1/jobs/mail?id=a", "").wants(t, 504, "Timeout")
	})
}

func TestQueueControlsOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		page := func() jobPage { return as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail", "").wants(t, 200, "")) }
		ask(h, "PATCH", "/api/v1/queues/mail", `{"limit": 3}`).wants(t, 200, "")
		ask(h, "PATCH", "/api/v1/queues/mail", `{"paused": true}`).wants(t, 200, "")
		ask(h, "POST", "/api/v1/queues/mail", `"ok"`).wants(t, 201, "")
		work(ctx, s, time.Second)
		if p := page(); p.Items != 1 || p.Limit != 3 || !p.Paused {
			t.Errorf("paused: %+v, want 1 item, a limit of 3 and Paused", p)
		}
		if list := as[recipePage](t, ask(h, "GET", "/api/v1/recipes/", "")).Recipes; len(list) != 1 || list[0].Limit != 3 || !list[0].Paused {
			t.Errorf("got %+v, want one paused queue with a limit of 3", list)
		}
		for _, want := range []string{`zk_queue_paused{queue="/mail"} 1`, `zk_queue_limit{queue="/mail"} 3`, `zk_queue_failing_jobs{queue="/mail"} 0`} {
			if !strings.Contains(ask(h, "GET", "/metrics", "").body, want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
		ask(h, "PATCH", "/api/v1/queues/mail", `{"paused": false}`).wants(t, 204, "")
		ask(h, "PATCH", "/api/v1/queues/mail", `{"limit": 0}`).wants(t, 204, "")
		work(ctx, s, time.Second)
		if p := page(); p.Items != 0 || p.Limit != 0 || p.Paused {
			t.Errorf("resumed: %+v, want no items, no limit and no pause", p)
		}
	})
}

// A queue without jobs is found by its idle workers, its controls or its kept
// outcomes. Directories that only have the same names are no queues.
func TestEmptyQueuesAreFound(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		must(t, recipes.NewQueue[string](s, "/paused").SetPaused(ctx, true))
		kept := recipes.NewQueue[string](s, "/kept")
		_, err := kept.Enqueue(ctx, "a", recipes.EnqueueOptions{ID: "a", Keep: time.Hour})
		must(t, err)
		_, err = kept.Cancel(ctx, "a")
		must(t, err)
		var crowd []zk.Op // more than a scan looks at
		for i := range maxBranch + 1 {
			crowd = append(crowd, zk.OpCreate(fmt.Sprint("/crowd/", i), nil, zk.Parents))
			if len(crowd) == 1000 || i == maxBranch {
				_, err = s.Txn(ctx, crowd...)
				must(t, err)
				crowd = nil
			}
		}
		for _, path := range []string{"/other/outcomes/id-1", "/other/waiting/list", "/other/ids/id-1"} {
			_, err = s.Create(ctx, path, []byte("{}"), zk.Parents)
			must(t, err)
		}
		waiting, stop := context.WithCancel(ctx)
		defer stop()
		go recipes.NewQueue[string](s, "/crowd/idle").Receive(waiting)
		time.Sleep(3 * time.Minute) // until the empty directories are gone
		var paths []string
		for _, r := range as[recipePage](t, ask(h, "GET", "/api/v1/recipes/", "")).Recipes {
			paths = append(paths, r.Path+" "+r.Kind+" "+r.Layout)
		}
		if got := strings.Join(paths, ", "); got != "/crowd/idle queue kazoo, /kept queue kazoo, /paused queue kazoo" {
			t.Errorf("got %v, want the kazoo queues /crowd/idle, /kept and /paused", got)
		}
	})
}

func TestRedriveByIDOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		for _, id := range []string{"a", "b"} {
			ask(h, "POST", "/api/v1/queues/mail?keep=1h&orderKey=ada&id="+id, `"x"`).wants(t, 201, "")
		}
		working, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		recipes.NewQueue[string](s, "/mail").Work(working, 1, recipes.Retry[string]{Failed: recipes.NewQueue[string](s, "/dead")},
			func(context.Context, *recipes.Message[string]) error { return recipes.ErrGiveUp })
		if j := as[jobjson.Job](t, ask(h, "GET", "/api/v1/jobs/dead?id=b", "").wants(t, 200, "")); j.ID != "b" || j.OrderKey != "ada" {
			t.Errorf("got %+v, want the dead letter with the id b and the key ada", j)
		}
		ask(h, "POST", "/api/v1/redrive/dead", `{"id": "b", "all": true}`).wants(t, 400, "")
		ask(h, "POST", "/api/v1/redrive/mail", `{"id": "b"}`).wants(t, 404, "NoNode")
		ask(h, "POST", "/api/v1/redrive/dead", `{"id": "b"}`).wants(t, 200, "")
		ask(h, "POST", "/api/v1/redrive/dead", `{"id": "b"}`).wants(t, 404, "NoNode")
		ask(h, "GET", "/api/v1/jobs/dead?id=a", "").wants(t, 200, "")
	})
}

func TestJobsAreFilteredByStatus(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		for _, id := range []string{"z", "a"} {
			ask(h, "POST", "/api/v1/queues/mail?orderKey=ada&id="+id, `"x"`).wants(t, 201, "")
		}
		m, err := recipes.NewQueue[string](s, "/mail").Receive(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		page := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?status=running&limit=1", "").wants(t, 200, ""))
		if len(page.Jobs) != 1 || page.Jobs[0].ID != "z" || page.Next != "" {
			t.Errorf("got %+v, want only job z", page)
		}
		ask(h, "GET", "/api/v1/queues/mail?status=done", "").wants(t, 400, "")
	})
}

func TestControlOfAMistypedQueueWarns(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ask(h, "POST", "/api/v1/queues/mail", `"ok"`).wants(t, 201, "")
		working, stop := context.WithCancel(ctx)
		defer stop()
		go recipes.NewQueue[string](s, "/idle").Receive(working)
		time.Sleep(time.Second)
		for _, body := range []string{`{"paused": true}`, `{"limit": 3}`, `{"paused": false}`} {
			for path, want := range map[string]bool{"mail": false, "idle": false, "mial": true} {
				status := map[bool]int{false: 204, true: 200}[want]
				got := string(ask(h, "PATCH", "/api/v1/queues/"+path, body).wants(t, status, "").body)
				if strings.Contains(got, `"warning"`) != want {
					t.Errorf("%s of %s: got the warning %q, want one: %v", body, path, got, want)
				}
			}
		}
	})
}
