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

// Pool is a queue for several kinds of job, and their handlers in this process.
// Make it with NewPool, and set its fields before you use it. It is then safe for
// concurrent use.
type Pool struct {
	// Queue has the jobs. Use it to follow, cancel, limit or pause them, and with
	// Kind.Payload to enqueue in a transaction. Do not change its Codec.
	Queue *recipes.Queue[Payload]
	// Failed has the dead letters, by default at the pool's path followed by "-dead".
	// Use it to list or redrive them. A worker on it deletes those that it acknowledges.
	Failed *recipes.Queue[Payload]

	// Grace and Prefetch are as in recipes.Retry. With Prefetch, no kind may have a
	// Times of 1.
	Grace    time.Duration
	Prefetch int

	// DisableThrottle makes Work always run n jobs, as in recipes.Retry. The price: too
	// many computing jobs cost the process its session.
	DisableThrottle bool

	// Wrap, if set, is called in place of every handler, for logging, tracing or
	// recovery. next calls the handler, and Wrap's result counts as the handler's.
	// job is a copy, whose Args have the kind's type.
	Wrap func(ctx context.Context, job *Job[any], next func(context.Context) error) error

	mu       sync.Mutex // guards handlers
	handlers []handler
}

// NewPool returns a pool whose queue is at path. It reads and writes nothing.
// No plain recipes.Queue may have workers at that path: they would take the pool's jobs
// for their own.
func NewPool(s zk.SessionSource, path string) *Pool {
	return &Pool{
		Queue:  &recipes.Queue[Payload]{Session: s, Path: path, Codec: payloadCodec{}},
		Failed: &recipes.Queue[Payload]{Session: s, Path: path + "-dead", Codec: payloadCodec{}},
	}
}

// Work runs jobs until ctx is done, n at a time for all kinds together. It knows the
// kinds for which Kind.Handle has been called by then. It is recipes.Queue.Work, with
// its cost and errors. It also returns zk.ErrBadArguments if there is no kind, or
// one is invalid or has two handlers.
func (p *Pool) Work(ctx context.Context, n int) error {
	if err := p.check("work"); err != nil {
		return err
	}
	known, err := p.kinds()
	if err != nil {
		return err
	}
	// Both queues get the same codec, so that a dead letter has the bytes of its job.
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

// kinds checks the handlers, and returns them by name.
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
