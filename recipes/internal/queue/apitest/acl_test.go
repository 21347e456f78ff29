// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func digestACL(user string, perm zk.Perm) zk.ACL {
	return zk.ACL{Perm: perm, Scheme: "digest", ID: zk.DigestID(user + ":pw")}
}

func sessionAs(t *testing.T, ctx context.Context, c *zktest.Cluster, user string) *zk.Session {
	s, err := newSession(ctx, c.Member(0), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte(user + ":pw")}}})
	must(t, err)
	return s
}

// Q-S30
func TestJobKeepsItsACL(t *testing.T) {
	ops, noAdmin := digestACL("ops", zk.PermAll), digestACL("app", zk.PermAll&^zk.PermAdmin)
	for name, row := range map[string]struct {
		acl                   []zk.ACL
		operator              string
		closedParent, withACL bool
	}{
		"copied":                    {acl: []zk.ACL{digestACL("app", zk.PermAll), ops}, operator: "ops"},
		"hidden, one of two":        {acl: []zk.ACL{noAdmin, ops}, operator: "app"},
		"hidden":                    {acl: []zk.ACL{noAdmin}, operator: "app"},
		"below a closed parent":     {acl: []zk.ACL{noAdmin, ops}, operator: "app", closedParent: true},
		"from the worker's session": {acl: []zk.ACL{noAdmin, ops}, operator: "ops", withACL: true},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, stranger *zk.Session, _ *textQueue) {
				worker, operator := sessionAs(t, ctx, c, "app"), sessionAs(t, ctx, c, row.operator)
				producer, founder := worker.WithACL(row.acl...), worker
				if row.closedParent {
					founder = producer
				}
				if row.withACL {
					worker = producer
				}
				_, err := founder.Create(ctx, "/app/q/entries", nil, zk.Parents)
				must(t, err)
				must(t, recipes.NewQueue[string](producer, "/app/q").Put(ctx, "secret"))
				want, _, err := operator.GetACL(ctx, "/app/q/entries/entry-100-0000000000")
				must(t, err)
				check := func(step string, znodes int) {
					t.Helper()
					for z, err := range operator.Walk(ctx, "/app") {
						must(t, err)
						if strings.Contains(z.Data, "secret") {
							znodes--
							if got, _, err := operator.GetACL(ctx, z.Path); !slices.Equal(got, want) {
								t.Errorf("%s: %s has %v, %v, want %v", step, z.Path, got, err, want)
							}
						}
					}
					if znodes != 0 {
						t.Errorf("%s: %d znodes are missing, want none", step, znodes)
					}
				}
				q := recipes.NewQueue[string](worker, "/app/q")
				failDue(t, ctx, q, "secret")
				check("retry", 2)
				counts(t, 1)(recipes.NewQueue[string](operator.WithParentACL(), q.Path).RunNow(ctx, recipes.JobRetrying))
				check("run now", 2)
				failAll(t, ctx, q, recipes.NewQueue[string](worker, "/app/dead"), 2, 1)
				check("dead letter", 2)
				if !row.closedParent && !row.withACL { // The directories do not get the ACL of one job.
					counts(t, 1)(recipes.NewQueue[string](stranger, "/app/dead").Len(ctx))
				}
				counts(t, 1)(recipes.NewQueue[string](operator, "/app/dead").Redrive(ctx, nil))
				check("redrive", 1)
			})
		})
	}
}

// Q-S30
func TestRestOfACuratorEntryKeepsItsACL(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, stranger *zk.Session, _ *textQueue) {
		const path, two = "/q/queue-0000000000", "\x00\x01\x00\x01\x01\x00\x00\x00\x011\x01\x00\x00\x00\x012\x02"
		s := sessionAs(t, ctx, c, "app")
		_, err := s.Txn(ctx, zk.OpCreate("/q", nil, 0), zk.OpCreate(path, []byte(two), 0).WithACL(zk.CreatorACL()...))
		must(t, err)
		_, err = (&recipes.Queue[int]{Session: s, Path: "/q", Layout: recipes.Curator}).Take(ctx)
		must(t, err)
		_, _, err = stranger.Get(ctx, path)
		wants(t, err, zk.ErrNoAuth)
	})
}

// Q-S30
func TestRestOfACuratorEntryKeepsAHiddenACL(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, stranger *zk.Session, _ *textQueue) {
		const path = "/q/queue-0000000000"
		const three = "\x00\x01\x00\x01\x01\x00\x00\x00\x011\x01\x00\x00\x00\x012\x01\x00\x00\x00\x013\x02"
		s, noAdmin := sessionAs(t, ctx, c, "app"), digestACL("app", zk.PermAll&^zk.PermAdmin)
		_, err := s.Txn(ctx, zk.OpCreate("/q", nil, 0), zk.OpCreate(path, []byte(three), 0).WithACL(noAdmin))
		must(t, err)
		q := &recipes.Queue[int]{Session: s, Path: "/q", Layout: recipes.Curator}
		must(t, failureOf(q.Take(ctx)))
		_, _, err = stranger.Get(ctx, path)
		wants(t, err, zk.ErrNoAuth)
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Ack(ctx))
		_, _, err = stranger.Get(ctx, path)
		wants(t, err, zk.ErrNoAuth)
		counts(t, 3)(q.Take(ctx))
	})
}

// Q-S30
func TestRedrivenJobGetsTheACLOfAnotherProtectedQueue(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, _ *textQueue) {
		app, readers := sessionAs(t, ctx, c, "app"), zk.ACL{Perm: zk.PermRead, Scheme: "world", ID: "anyone"}
		closed := app.WithACL(readers, digestACL("app", zk.PermAll))
		q, dead := recipes.NewQueue[string](closed, "/q"), recipes.NewQueue[string](closed, "/dead")
		must(t, q.Put(ctx, "x"))
		failAll(t, ctx, q, dead, 1, 1)
		_, err := app.WithACL(readers, digestACL("app", zk.PermAll), digestACL("ops", zk.PermAll)).Create(ctx, "/other", nil, 0)
		must(t, err)
		counts(t, 1)(dead.Redrive(ctx, recipes.NewQueue[string](app, "/other")))
		_, err = recipes.NewQueue[string](sessionAs(t, ctx, c, "ops"), "/other").Receive(ctx)
		must(t, err)
	})
}

// Q-S30
func TestWorkersOwnACLGoesFirst(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, _ *textQueue) {
		app := sessionAs(t, ctx, c, "app")
		must(t, recipes.NewQueue[string](app.WithACL(zk.CreatorACL()...), "/q").Put(ctx, "x"))
		worker := app.WithACL(digestACL("app", zk.PermAll), digestACL("ops", zk.PermAll))
		failAll(t, ctx, recipes.NewQueue[string](worker, "/q"), recipes.NewQueue[string](worker, "/dead"), 1, 1)
		wantValues(t, ctx, recipes.NewQueue[string](sessionAs(t, ctx, c, "ops"), "/dead"), recipes.JobFailed, "x")
	})
}

// Q-S30
func TestAnonymousWorkerRetriesAJobWithAHiddenIdentity(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		world := zk.OpenACL()[0]
		world.Perm &^= zk.PermAdmin
		_, err := s.Create(ctx, "/q/entries", nil, zk.Parents)
		must(t, err)
		closed := recipes.NewQueue[string](s.WithACL(world, digestACL("ops", zk.PermAll)), "/q")
		must(t, closed.Put(ctx, "retried"))
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Hour))
		wantValues(t, ctx, q, recipes.JobRetrying, "retried")
		must(t, closed.Put(ctx, "dead"))
		failAll(t, ctx, q, recipes.NewQueue[string](s, "/dead"), 1, 1)
	})
}

// Workers that may not create entries cannot delay a job in a queue with
// a limit. They say so, but they neither pause nor let a job that always snoozes
// run in a tight loop.
func TestDelayThatAnACLDeniesIsLogged(t *testing.T) {
	var log logged
	bubble(t, 1, logTo(&log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		jobs, dead := recipes.NewQueue[string](s, "/jobs"), recipes.NewQueue[string](s, "/dead")
		must(t, jobs.SetLimit(ctx, 1))
		var runs atomic.Int64
		for round := 1; round <= 2; round++ {
			must(t, jobs.PutAll(ctx, "fail", "snooze"))
			_, err := s.SetACL(ctx, "/jobs/entries", []zk.ACL{{Perm: zk.PermAll &^ zk.PermCreate, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
			must(t, err)
			working, stop := context.WithTimeout(ctx, time.Second)
			jobs.Work(working, 1, recipes.Retry[string]{Times: 3, Failed: dead, After: time.Hour}, func(ctx context.Context, m *textMessage) error {
				if runs.Add(1) > 100 {
					stop()
				}
				if m.Value == "snooze" {
					return m.Nack(ctx, time.Hour)
				}
				return errors.New("the mail server is down")
			})
			stop()
			var warnings []string
			eventually(t, "no warning names the ACL", func() bool {
				warnings = log.LinesWith("without its delay, because an ACL")
				return len(warnings) >= round
			})
			if n := runs.Swap(0); n != 6 || len(warnings) != round || !strings.Contains(warnings[0], "create") {
				t.Fatalf("%d runs, and the warnings %q; want 6 runs, and %d warnings that name the permission", n, warnings, round)
			}
			_, err = s.SetACL(ctx, "/jobs/entries", zk.OpenACL(), zk.AnyVersion)
			must(t, err)
			time.Sleep(time.Minute)
		}
	})
}

// The znodes of a queue do not inherit the ACL of their parent.
func TestClosedParentKeepsItsWorkers(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, stranger *zk.Session, _ *textQueue) {
		service := sessionAs(t, ctx, c, "old")
		must(t, failureOf(service.Do(ctx, zk.OpCreate("/app", nil, 0).WithACL(zk.CreatorACL()...))))
		must(t, recipes.NewQueue[string](service, "/app/mail").PutAll(ctx, "a", "b"))
		must(t, failureOf(service.SetACL(ctx, "/app", []zk.ACL{digestACL("new", zk.PermAll)}, zk.AnyVersion)))
		for _, worker := range []*zk.Session{stranger, sessionAs(t, ctx, c, "new")} {
			m, err := recipes.NewQueue[string](worker, "/app/mail").Receive(ctx)
			must(t, err)
			must(t, m.Ack(ctx))
		}
	})
}

// Q-S30
func TestKeptOutcomeGetsTheJobsACL(t *testing.T) {
	work := func(retry recipes.Retry[string], err error) func(*testing.T, context.Context, *textQueue) {
		return func(t *testing.T, ctx context.Context, q *textQueue) {
			workUntil(t, ctx, q, 0, func(ctx context.Context) error {
				return q.Work(ctx, 1, retry, func(_ context.Context, m *textMessage) error {
					m.Result = []byte("secret")
					return err
				})
			})
		}
	}
	for name, end := range map[string]func(*testing.T, context.Context, *textQueue){
		"result":     work(recipes.Retry[string]{}, nil),
		"prefetched": work(recipes.Retry[string]{Prefetch: 10}, nil),
		"given up":   work(recipes.Retry[string]{}, fmt.Errorf("secret: %w", recipes.ErrGiveUp)),
		"purged retry": func(t *testing.T, ctx context.Context, q *textQueue) {
			failDue(t, ctx, q, "secret")
			counts(t, 1)(q.Purge(ctx, recipes.JobRetrying))
		},
	} {
		for visibility, perm := range map[string]zk.Perm{"copied": zk.PermAll, "hidden": zk.PermAll &^ zk.PermAdmin} {
			t.Run(name+"/"+visibility, func(t *testing.T) {
				withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, open *textQueue) {
					app, kept := sessionAs(t, ctx, c, "app"), recipes.EnqueueOptions{ID: "a", Keep: time.Hour}
					for _, dir := range []string{"/q/entries", "/q/ids", "/q/outcomes"} {
						must(t, failureOf(app.Create(ctx, dir, nil, zk.Parents)))
					}
					producer := recipes.NewQueue[string](app.WithACL(digestACL("app", perm)), "/q")
					enqueue(t, ctx, producer, "x", kept, true)
					must(t, app.Delete(ctx, "/q/outcomes", zk.AnyVersion))
					end(t, ctx, recipes.NewQueue[string](app, "/q"))
					if job, err := producer.Job(ctx, "a"); !strings.Contains(job.Error+string(job.Result), "secret") {
						t.Errorf("got %+v, %v, want the result or the error", job, err)
					}
					wants(t, failureOf(open.Job(ctx, "a")), zk.ErrNoAuth)
					kept.ID = "b"
					enqueue(t, ctx, open, "x", kept, true) // The directory does not get the ACL of one job.
				})
			})
		}
	}
}

// ackWithResult receives the next job of /q on s, and acknowledges it.
func ackWithResult(t *testing.T, ctx context.Context, s *zk.Session, result string) {
	t.Helper()
	m, err := recipes.NewQueue[string](s, "/q").Receive(ctx)
	must(t, err)
	m.Result = []byte(result)
	must(t, m.Ack(ctx))
}

// Q-S30
func TestWorkersOwnACLDecidesWhoReadsAnOutcome(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, open *textQueue) {
		app := sessionAs(t, ctx, c, "app")
		producer := recipes.NewQueue[string](app.WithACL(zk.CreatorACL()...), "/q")
		enqueue(t, ctx, producer, "x", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
		ackWithResult(t, ctx, app.WithACL(append(zk.CreatorACL(), zk.ReadACL()...)...), "public")
		if job, err := open.Job(ctx, "a"); string(job.Result) != "public" {
			t.Errorf("got %+v, %v, want the result", job, err)
		}
	})
}

func TestWriteOnlyProducerFollowsAJobAndReusesItsID(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, _ *textQueue) {
		for _, dir := range []string{"/q/entries", "/q/ids", "/q/outcomes"} {
			must(t, failureOf(s.Create(ctx, dir, nil, zk.Parents)))
		}
		worker := sessionAs(t, ctx, c, "worker")
		producer := recipes.NewQueue[string](s.WithACL(digestACL("worker", zk.PermAll)), "/q")
		for _, result := range []string{"receipt", "", "receipt"} {
			enqueue(t, ctx, producer, "x", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
			ackWithResult(t, ctx, worker, result)
			if job, err := producer.Job(ctx, "a"); result == "" && job.Status != recipes.JobDone {
				t.Errorf("got %+v, %v, want the status of a job without a result", job, err)
			}
		}
		enqueue(t, ctx, producer, "without Keep", recipes.EnqueueOptions{ID: "a"}, true)
	})
}
