// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Pool is a queue that holds several kinds of job, together with this process's
// handlers for those kinds. The package comment has an example.
//
// Create a Pool with [NewPool], and set its fields before you first use it.
// After that it is safe for concurrent use.
type Pool struct {
	// Queue is the underlying queue that holds the jobs. Use it to look up or
	// cancel jobs, to set a concurrency limit, or to pause the pool. To enqueue
	// a job as part of a transaction, pass the result of Kind.Payload to
	// Queue.EnqueueOps. Do not change the queue's Codec.
	Queue *recipes.Queue[Payload]
	// Failed is the dead-letter queue. By default its path is the pool's path
	// followed by "-dead". Use it to list or redrive dead letters. If you run a
	// worker on it, the dead letters that the worker acknowledges are deleted.
	Failed *recipes.Queue[Payload]

	// Grace and Prefetch have the same meaning as in recipes.Retry. If Prefetch
	// is set, no kind may have a Times of 1.
	Grace    time.Duration
	Prefetch int

	// DisableThrottle makes Work always run up to its n jobs at a time, however
	// busy the CPUs are, like the field of the same name in recipes.Retry. Too
	// many CPU-bound jobs can then delay the session's heartbeats until the
	// process loses its session.
	DisableThrottle bool

	// Wrap, if set, is middleware that runs around every handler, for example
	// for logging, tracing or recovery. Wrap calls next to run the handler, and
	// the error that Wrap returns is treated as the handler's result. The job
	// parameter is a copy of the job that the handler gets. Its Args field
	// holds the decoded arguments, so for a Kind[T] it holds a T.
	Wrap func(ctx context.Context, job *Job[any], next func(context.Context) error) error

	mu       sync.Mutex // guards handlers
	handlers []handler
}

// NewPool returns a pool whose queue is at the given path. It does not read or
// write anything.
func NewPool(src zk.SessionSource, path string) *Pool {
	return &Pool{
		Queue:  &recipes.Queue[Payload]{Session: src, Path: path, Codec: payloadCodec{}},
		Failed: &recipes.Queue[Payload]{Session: src, Path: path + "-dead", Codec: payloadCodec{}},
	}
}

// Work runs jobs until ctx is done, up to n at a time for all kinds together.
// It handles the kinds that were registered with [Kind.Handle] before Work was
// called.
//
// Work calls recipes.Queue.Work, and has the same cost and errors. It also
// returns zk.ErrBadArguments if no kind is registered, or if a kind is invalid
// or has two handlers.
func (p *Pool) Work(ctx context.Context, n int) error {
	if err := p.check("work"); err != nil {
		return err
	}
	known, err := p.kinds()
	if err != nil {
		return err
	}
	// Give both queues the same codec, so that a job's bytes are copied
	// unchanged when it becomes a dead letter.
	retry := recipes.Retry[Payload]{
		Failed: withCodec(p.Failed, known), PerJob: known, Grace: p.Grace, Prefetch: p.Prefetch,
		DisableThrottle: p.DisableThrottle,
	}
	return withCodec(p.Queue, known).Work(ctx, n, retry, func(ctx context.Context, m *message) error {
		run := known.byName[m.Value.Kind].run
		if p.Wrap == nil {
			return run(ctx, m)
		}
		return p.Wrap(ctx, jobOf[any](m), func(ctx context.Context) error { return run(ctx, m) })
	})
}

func (p *Pool) check(op string) error {
	if p == nil || p.Queue == nil || p.Failed == nil {
		return badArgument(op, "", "a pool needs Queue and Failed: use NewPool")
	}
	return nil
}

// kinds validates the registered handlers, and returns them indexed by the name
// of their kind.
func (p *Pool) kinds() (*kinds, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.handlers) == 0 {
		return nil, badArgument("work", p.Queue.Path, "the pool has no handler: call Kind.Handle first")
	}
	known := &kinds{byName: map[string]handler{}}
	for _, h := range p.handlers {
		var why string
		switch _, twice := known.byName[h.name]; {
		case h.name == "":
			why = "needs a Name"
		case twice:
			why = "has two handlers"
		case h.run == nil:
			why = "has a nil handler"
		case h.times < 0 || h.timeout < 0:
			why = "has a negative Times or Timeout"
		case h.times == 1 && p.Prefetch > 0:
			why = "needs more than one attempt with Prefetch, because a crash costs one of jobs that have not started"
		default:
			known.byName[h.name] = h
			continue
		}
		return nil, badArgument("work", p.Queue.Path, fmt.Sprintf("the kind %q %s", h.name, why))
	}
	return known, nil
}

func withCodec(q *recipes.Queue[Payload], c recipes.Codec[Payload]) *recipes.Queue[Payload] {
	return &recipes.Queue[Payload]{Session: q.Session, Path: q.Path, Codec: c, MaxItems: q.MaxItems, Layout: q.Layout}
}

func badArgument(op, path, why string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
}
