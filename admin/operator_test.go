// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// With follow, a name finds its job after a retry, but never a later job that
// has the same sequence number.
func TestFollowFindsOnlyTheSameJob(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q := recipes.NewQueue[string](s, "/mail")
		must(t, q.PutAll(ctx, "first", "second"))
		name := as[jobPage](t, ask(h, "GET", "/api/v1/queues/mail", "")).Jobs[0].Name
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Hour))
		body := fmt.Sprintf(`{"jobs": [%q], "follow": true}`, name)
		ask(h, "POST", "/api/v1/purge/mail", fmt.Sprintf(`{"jobs": [%q]}`, name)).wants(t, 404, "NoNode")
		for _, route := range []string{"run-now", "purge"} {
			if r := ask(h, "POST", "/api/v1/"+route+"/mail", body).wants(t, 200, ""); as[struct{ Count int }](t, r).Count != 1 {
				t.Errorf("%s: got %s, want a count of 1", route, r.body)
			}
		}
		ask(h, "POST", "/api/v1/purge/mail", body).wants(t, 404, "NoNode")
		must(t, s.DeleteTree(ctx, "/mail"))
		must(t, q.Put(ctx, "later"))
		ask(h, "POST", "/api/v1/purge/mail", body).wants(t, 404, "NoNode")
		ask(h, "POST", "/api/v1/purge/mail", `{"jobs": ["nonsense"], "follow": true}`).wants(t, 400, "BadArguments")
	})
}

func TestRedriveWarnsOfAnUnusedDestination(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q := recipes.NewQueue[string](s, "/mail")
		for _, want := range []string{jobjson.UnusedWarning, ""} {
			must(t, q.Put(ctx, "job"))
			failJobs(ctx, q)
			r := ask(h, "POST", "/api/v1/redrive/dead", `{"all": true, "to": "/mial"}`).wants(t, 200, "")
			if got := as[struct{ Warning string }](t, r).Warning; got != want {
				t.Errorf("got %s, want the warning %q", r.body, want)
			}
		}
	})
}

func TestSessionTotalCountsMatches(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, _ *zk.Session) {
		_, err := h.Member.NewSession(ctx, zk.SessionConfig{Name: "billing"})
		must(t, err)
		if r := ask(h, "GET", "/api/v1/sessions?match=billing", ""); as[struct{ Total int }](t, r).Total != 1 {
			t.Errorf("got %s, want a total of 1", r.body)
		}
	})
}

func TestOldBackupMustBeAskedFor(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
		const local = "/api/v1/backup?consistency=local"
		must(t, c.Member(0).Ready(t.Context()))
		c.Isolate(0)
		time.Sleep(10 * time.Minute)
		h := &Handler{Member: c.Member(0), Auth: Local(Operate)}
		for _, route := range []string{"/api/v1/backup", "/api/v1/backup?consistency=linearizable", "/commands/snapshot"} {
			if r := ask(h, "GET", route, ""); r.StatusCode != 504 || !strings.Contains(r.body, "?consistency=local") {
				t.Errorf("GET %s: %d %.200q, want 504 with the remedy", route, r.StatusCode, r.body)
			}
		}
		ask(h, "GET", local, "").wants(t, 200, "")
		must(t, errors.Join(c.Crash(0), c.Restart(t.Context(), 0)))
		ask(&Handler{Member: c.Member(0), Auth: Local(Operate)}, "GET", local, "").wants(t, 504, "Timeout")
	})
}

func TestRestoreNeedsItsConfirmationAfterARestart(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		backup := ask(&Handler{Member: c.Member(leader), Auth: Local(Operate)}, "GET", "/api/v1/backup", "").wants(t, 200, "")
		id := c.Member(leader).ClusterID()
		for _, try := range []struct {
			query  string
			status int
		}{{"", 400}, {"?ensemble=" + id, 204}} {
			query, status := try.query, try.status
			must(t, errors.Join(c.Crash(0), c.Crash(1), c.Crash(2)))
			must(t, errors.Join(c.Restart(t.Context(), 1), c.Restart(t.Context(), 2), c.Restart(t.Context(), 0)))
			h := &Handler{Member: c.Member(0), Auth: Local(Operate)}
			if r := ask(h, "POST", "/api/v1/restore"+query, backup.body); r.StatusCode != status {
				t.Errorf("POST restore%s: %d %s, want %d", query, r.StatusCode, r.body, status)
			}
		}
	})
}

func TestWaiterInAGracePeriodIsNoHolder(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		has := func(holders, waiters int) {
			t.Helper()
			r := ask(h, "GET", "/api/v1/locks/report", "").wants(t, 200, "")
			if got := as[recipe](t, r); len(got.Holders) != holders || len(got.Waiting) != waiters || got.Line != waiters {
				t.Errorf("got %s, want %d holders and %d waiters", r.body, holders, waiters)
			}
		}
		lock := &recipes.Lock{Session: s, Path: "/report", Grace: 20 * time.Second}
		_, err := lock.Acquire(ctx)
		must(t, err)
		has(1, 0)
		holder := as[recipe](t, ask(h, "GET", "/api/v1/locks/report", "")).Holders[0]
		granted := make(chan error)
		go func() {
			_, err := lock.Acquire(ctx)
			granted <- err
		}()
		synctest.Wait()
		must(t, s.Delete(ctx, holder.Path, zk.AnyVersion))
		time.Sleep(time.Second)
		has(0, 1)
		must(t, <-granted)
		has(1, 0)
	})
}

func TestReaderOrCandidateInAGracePeriodIsNoHolder(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		for name, acquire := range map[string]func() error{
			"reader": func() error {
				_, err := (&recipes.RWLock{Session: s, Path: "/reader"}).RLock(ctx)
				return err
			},
			"candidate": func() error {
				_, err := recipes.NewElection(s, "/candidate").Campaign(ctx, nil)
				return err
			},
		} {
			has := func(holders, waiters int) {
				t.Helper()
				r := ask(h, "GET", "/api/v1/locks/"+name, "").wants(t, 200, "")
				if got := as[recipe](t, r); len(got.Holders) != holders || len(got.Waiting) != waiters {
					t.Errorf("got %s, want %d holders and %d waiters", r.body, holders, waiters)
				}
			}
			held, err := (&recipes.Lock{Session: s, Path: "/" + name, Grace: 20 * time.Second}).Acquire(ctx)
			must(t, err)
			granted := make(chan error)
			go func() { granted <- acquire() }()
			must(t, s.Delete(ctx, held.Path(), zk.AnyVersion))
			time.Sleep(time.Second)
			has(0, 1)
			must(t, <-granted)
			has(1, 0)
		}
	})
}

func TestScheduleKeepsItsErrorWhileItRunsAgain(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		ctx, stop := context.WithCancel(ctx)
		results, done := make(chan error), make(chan error)
		go func() {
			done <- recipes.NewCron(s, "/report", recipes.Every(10*time.Second)).Run(ctx,
				func(context.Context, *recipes.Tick) error { return <-results })
		}()
		status := func() jobjson.Schedule {
			return as[jobjson.Schedule](t, ask(h, "GET", "/api/v1/schedules/report", "").wants(t, 200, ""))
		}
		results <- errors.New("no disk")
		time.Sleep(11 * time.Second)
		if st := status(); !st.Running || st.Error != "" || st.PreviousError != "no disk" || st.Failures != 1 {
			t.Errorf("got %+v, want a run after one that failed with no disk", st)
		}
		results <- nil
		time.Sleep(time.Second)
		if st := status(); st.PreviousError != "" || st.Failures != 0 {
			t.Errorf("got %+v, want no trace of the failure", st)
		}
		stop()
		close(results)
		<-done
	})
}
