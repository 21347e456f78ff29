// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type jobPage struct {
	queueJSON
	Jobs []jobjson.Job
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
			t.Errorf("got %v, want a duplicate that is not added", r.body)
		}
		ask(h, "POST", "/api/v1/queues/mail", "\xff").wants(t, 201, "")
		ask(h, "POST", "/api/v1/queues/mail?delay=1h", `"later"`).wants(t, 201, "")
		first := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?limit=2", "").wants(t, 200, ""))
		rest := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?after="+url.QueryEscape(first.Next), ""))
		if first.Items != 3 || len(first.Jobs) != 2 || len(rest.Jobs) != 1 || rest.Next != "" || rest.Jobs[0].Due.IsZero() {
			t.Fatalf("%+v, then %+v, want 2 of 3 jobs, then a last page with one that has a due time", first, rest)
		}

		mail := recipes.NewQueue[string](s, "/mail")
		failJobs(ctx, mail)
		dead := as[jobPage](t, ask(h, "GET", "/api/v1/queues/dead", ""))
		if dead.DeadLetters != 2 || len(dead.Jobs) != 2 {
			t.Fatalf("got %+v, want two dead letters", dead)
		}
		bad, failed := dead.Jobs[0], dead.Jobs[1]
		if *bad.Data != "/w==" || bad.Encoding != "base64" || !strings.Contains(bad.Error, "cannot decode") ||
			*failed.Data != `"a"` || failed.Error != "smtp is down" || failed.Attempts != 2 || failed.Source != "/mail" {
			t.Errorf("got %+v, want job a from /mail, with the error of its second attempt", dead.Jobs)
		}
		one := fmt.Sprintf(`{"jobs": [%q]}`, failed.Name)
		if r := ask(h, "POST", "/api/v1/redrive/dead", one).wants(t, 200, ""); as[struct{ Moved int }](t, r).Moved != 1 {
			t.Errorf("got %v, want one job moved", r.body)
		}
		ask(h, "POST", "/api/v1/redrive/dead", one).wants(t, 404, "NoNode")
		m, err := mail.Receive(ctx)
		must(t, err)
		running := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail?status=running", "")).Jobs[0]
		ask(h, "DELETE", "/api/v1/queues/mail?job="+running.Name, "").wants(t, 409, "Claimed")
		ask(h, "DELETE", "/api/v1/queues/mail?job="+zkpath.Base(m.Path()), "").wants(t, 400, "BadArguments")
		ask(h, "DELETE", "/api/v1/queues/dead?job="+url.QueryEscape(bad.Name), "").wants(t, 204, "")

		ask(h, "POST", "/api/v1/queues/dead", `"no source"`).wants(t, 201, "")
		ask(h, "POST", "/api/v1/redrive/dead", `{"all": true}`).wants(t, 409, "Mismatch")
		ask(h, "POST", "/api/v1/redrive/dead", `{"all": true, "to": "/other"}`).wants(t, 200, "")
		if job, err := recipes.NewQueue[string](s, "/other").Take(ctx); job != "no source" || err != nil {
			t.Errorf(`got %q, %v, want "no source"`, job, err)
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
			t.Errorf("got %v, want one job moved, and a known outcome", r.body)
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
			t.Errorf("got %+v, want one Curator queue with two jobs, one of them taken", list)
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
			{"POST", "queues/mail?keep=1h", "1", 400}, {"POST", "queues/mail?priority=high", "1", 400},
			{"POST", "queues/mail?priority=900", "1", 400}, {"POST", "queues/mail?orderkey=a", "1", 400},
			{"POST", "queues/new?layout=curator&id=a", "1", 400}, {"PATCH", "queues/", `{"paused": true}`, 400},
			{"PATCH", "queues/mail", `{}`, 400}, {"PATCH", "queues/mail", `{"limit": 1, "paused": true}`, 400},
			{"PATCH", "queues/mail", `{"limit": -1}`, 400}, {"PATCH", "queues/mail", `{"limit": 1.5}`, 400},
			{"GET", "jobs/mail", "", 400}, {"DELETE", "jobs/mail?id=", "", 400}, {"DELETE", "jobs/mail?id=a", "", 404},
			{"PATCH", "queues/secret", `{"paused": true}`, 403}, {"GET", "jobs/secret?id=a", "", 403},
			{"GET", "queues/secret", "", 403}, {"POST", "queues/secret", "1", 403},
		} {
			if r := ask(h, c.method, "/api/v1/"+c.target, c.body); r.StatusCode != c.status {
				t.Errorf("%s %s %s: got %s, want status %d", c.method, c.target, c.body, r.body, c.status)
			}
		}
		ask(&Handler{Member: h.Member, Auth: Local(Read)}, "POST", "/api/v1/queues/mail", "1").wants(t, 403, "ReadOnly")
		ask(&Handler{Member: h.Member, Auth: Local(Read)}, "PATCH", "/api/v1/queues/mail", `{"paused": true}`).wants(t, 403, "ReadOnly")
		ask(&Handler{Member: h.Member, Auth: Local(Read)}, "DELETE", "/api/v1/jobs/mail?id=a", "").wants(t, 403, "ReadOnly")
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

// Each request creates znodes, and none of them may be open (DM-100).
func TestZnodesOfAClosedQueueOrScheduleAreClosed(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, _ *zk.Session) {
		auth := []zk.Auth{{Scheme: "digest", Cred: []byte("app:1")}}
		closed := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("app:1")}}
		h.Auth = func(*http.Request) (Caller, error) { return Caller{Name: "app", Auth: auth, Access: Write}, nil }
		whole, err := h.Member.NewSession(ctx, zk.SessionConfig{Auth: auth})
		must(t, err)
		s := whole.WithACL(closed...).Sub("/app")
		_, err = s.Create(ctx, "/", nil, zk.Persistent)
		must(t, err)
		failing := recipes.NewQueue[string](s, "/failing")
		must(t, failing.PutAll(ctx, "a"))
		failJobs(ctx, failing)
		runOnce(ctx, s, "/report", nil)
		runOnce(ctx, s, "/digest", nil)

		for _, c := range []struct {
			method, target, body string
			status               int
		}{
			{"POST", "queues/app/new/mail?id=a&keep=1h&key=k&orderKey=o", "1", 201},
			{"POST", "queues/app/new/mail?id=b&keep=1h&delay=1h", "1", 201},
			{"DELETE", "jobs/app/new/mail?id=b", "", 204},
			{"POST", "queues/app/old/mail?layout=curator&key=k", "1", 201},
			{"PATCH", "queues/app/paused", `{"paused": true}`, 200},
			{"PATCH", "queues/app/limited", `{"limit": 1}`, 200},
			{"POST", "redrive/app/dead", `{"all": true}`, 200},
			{"POST", "redrive/app/failing", `{"all": true, "to": "/app/other"}`, 200},
			{"PATCH", "schedules/app/report", `{"paused": true}`, 204},
			{"POST", "run/app/digest", "", 202},
		} {
			before := h.Member.Applied()
			ask(h, c.method, "/api/v1/"+c.target, c.body).wants(t, c.status, "")
			var created []string
			for z, err := range s.Walk(ctx, "/") {
				must(t, err)
				if z.Stat.Czxid <= before {
					continue
				}
				created = append(created, z.Path)
				if acl, _, err := s.GetACL(ctx, z.Path); !slices.Equal(acl, closed) {
					t.Errorf("%s %s: %s has %v, %v, want %v", c.method, c.target, z.Path, acl, err, closed)
				}
			}
			if created == nil {
				t.Errorf("%s %s has created no znode, want at least one", c.method, c.target)
			}
		}
	})
}
