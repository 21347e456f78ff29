// SPDX-License-Identifier: Apache-2.0

package jobs_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

type (
	options = recipes.EnqueueOptions
	Mail    struct{ To string }
	Invoice struct{ Order int64 }
)

var (
	sendMail = jobs.Kind[Mail]{Name: "mail", Times: 3, Timeout: time.Minute}
	bill     = jobs.Kind[Invoice]{Name: "bill", Times: 2}

	must       = testkit.Must
	eventually = testkit.Poll(100*time.Millisecond, 10*time.Minute)
)

// scene is an ensemble in virtual time, and a member or a client of it.
type scene struct {
	*zktest.Cluster
	t      *testing.T
	ctx    context.Context
	source zk.SessionSource
}

func onMemberAndClient(t *testing.T, fn func(t *testing.T, ctx context.Context, s *scene)) {
	t.Parallel()
	for _, where := range []string{"member", "client"} {
		t.Run(where, func(t *testing.T) {
			quiet := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
			zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := &scene{Cluster: c, t: t, ctx: ctx, source: c.Member(0)}
				if where == "client" {
					client, err := c.Client(ctx, "client", 0)
					must(t, err)
					s.source = client
				}
				fn(t, ctx, s)
			})
		})
	}
}

func (s *scene) pool() *jobs.Pool { return jobs.NewPool(s.source, "/app/jobs") }

// work starts n workers. stop waits for them.
func (s *scene) work(p *jobs.Pool, n int) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan error, 1)
	go func() { done <- p.Work(ctx, n) }()
	return sync.OnceFunc(func() {
		cancel()
		if err := <-done; !recipes.Ended(ctx, err) {
			s.t.Errorf("Work: got %v, want the end of its context", err)
		}
	})
}

// drain runs n workers until p's queue is empty.
func (s *scene) drain(p *jobs.Pool, n int) {
	s.t.Helper()
	defer s.work(p, n)()
	eventually(s.t, "jobs are left", func() bool { return s.empty(p) })
}

func (s *scene) empty(p *jobs.Pool) bool {
	left, err := p.Queue.Len(s.ctx)
	return left == 0 && err == nil
}

// list includes the jobs that cannot be decoded.
func (s *scene) list(q *recipes.Queue[jobs.Payload]) (list []recipes.Job[jobs.Payload]) {
	s.t.Helper()
	for job, err := range q.Jobs(s.ctx, "") {
		if _, undecodable := errors.AsType[*recipes.DecodeError](err); !undecodable {
			must(s.t, err)
		}
		list = append(list, job)
	}
	return list
}

// putRaw enqueues as a program in another language would.
func (s *scene) putRaw(payloads ...string) {
	s.t.Helper()
	q := &recipes.Queue[[]byte]{Session: s.source, Path: "/app/jobs", Codec: recipes.Raw{}}
	for _, p := range payloads {
		must(s.t, q.Put(s.ctx, []byte(p)))
	}
}

func enqueue[T any](s *scene, k jobs.Kind[T], args T, opt options) {
	s.t.Helper()
	if added, err := k.Enqueue(s.ctx, s.pool(), args, opt); !added || err != nil {
		s.t.Fatalf("enqueueing %v: got %v, %v, want it added", args, added, err)
	}
}

func succeed[T any](context.Context, *jobs.Job[T]) error { return nil }
