// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/recipes"
)

// Kind is a kind of job whose arguments are a T, which encoding/json must be able to
// store. That keeps only exported fields: see recipes.JSON. A Kind is a plain value.
// Declare it once, for producers and workers.
type Kind[T any] struct {
	// Name is stored with each job. It must not be empty, and is unique in a pool.
	Name string
	// Times is the maximum number of attempts before a job becomes a dead letter,
	// as in recipes.Retry; 0 means no limit. A crash or a panic uses an attempt, and
	// a graceful shutdown does not.
	Times int
	// Timeout is the deadline of each attempt's context; 0 means none.
	Timeout time.Duration
}

// Handle makes do the handler of k's jobs in p. Call it before Pool.Work, which
// reports an invalid or repeated kind.
//
// do's result has the same effect as in recipes.Queue.Work: nil acknowledges the
// job, and an error retries it. See also recipes.RetryAfter and recipes.ErrGiveUp.
func (k Kind[T]) Handle(p *Pool, do func(ctx context.Context, job *Job[T]) error) {
	h := handler{name: k.Name, times: k.Times, timeout: k.Timeout}
	h.decode = func(data json.RawMessage) (any, error) {
		var args T
		err := json.Unmarshal(data, &args)
		return args, err
	}
	if do != nil {
		h.run = func(ctx context.Context, m *message) error {
			job := jobOf[T](m)
			err := do(ctx, job)
			m.Result = job.Result
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handlers = append(p.handlers, h)
}

// Enqueue adds a job to p. It is p.Queue.Enqueue, with its results and errors, and
// needs no handler in this process. All kinds of a pool share their keys, ids and order
// keys. So put the kind's name into a Key or an ID, or another kind's job drops this one.
func (k Kind[T]) Enqueue(ctx context.Context, p *Pool, args T, opt recipes.EnqueueOptions) (added bool, err error) {
	if err := p.check("enqueue"); err != nil {
		return false, err
	}
	return p.Queue.Enqueue(ctx, k.Payload(args), opt)
}

// Payload returns a job for the calls that take Pool.Queue and an item, such as
// EnqueueOps and zksql.Enqueue.
func (k Kind[T]) Payload(args T) Payload { return Payload{Kind: k.Name, Args: args} }

// Payload is a job as its queue stores it.
type Payload struct {
	Kind string `json:"kind"`
	// Args is a json.RawMessage in what you read from a pool's queues.
	Args any `json:"args"`
}

// handler is a kind and its function, without their type.
type handler struct {
	name    string
	times   int
	timeout time.Duration
	decode  func(args json.RawMessage) (any, error)
	run     func(context.Context, *message) error
}

// payloadCodec leaves the arguments undecoded, so that none of them is changed, as a
// large integer would be by a float64.
type payloadCodec struct{}

func (payloadCodec) Encode(p Payload) ([]byte, error) {
	if p.Kind == "" {
		return nil, badArgument("enqueue", "", "a kind needs a Name")
	}
	return json.Marshal(p)
}

// JSONArgs lets recipes.Queue.Encode warn of arguments that are stored as {}.
func (payloadCodec) JSONArgs(p Payload) any { return p.Args }

func (payloadCodec) Decode(data []byte) (Payload, error) {
	p, err := recipes.JSON[struct {
		Kind string          `json:"kind"`
		Args json.RawMessage `json:"args"`
	}]{}.Decode(data)
	if p.Args == nil {
		p.Args = json.RawMessage("null")
	}
	return Payload{Kind: p.Kind, Args: p.Args}, err
}

// kinds has the handlers of one call of Work, and never changes. It is that call's
// codec, so that an unknown kind is a job that cannot be decoded.
type kinds struct {
	payloadCodec
	byName map[string]handler
}

func (k *kinds) Decode(data []byte) (Payload, error) {
	p, err := k.payloadCodec.Decode(data)
	if err != nil {
		return p, err
	}
	h, known := k.byName[p.Kind]
	if !known {
		return p, fmt.Errorf("this instance has no handler for the kind %q", p.Kind)
	}
	args, _ := p.Args.(json.RawMessage)
	if p.Args, err = h.decode(args); err != nil {
		return p, fmt.Errorf("the args of the kind %q: %w", p.Kind, err)
	}
	return p, nil
}

// Kind names a job in the log and the metrics; see recipes.JobPolicy.
func (*kinds) Kind(p Payload) string { return p.Kind }

// Kinds lets the metrics of each kind begin at 0; see recipes.JobPolicy.
func (k *kinds) Kinds() []string { return slices.Sorted(maps.Keys(k.byName)) }

// TimesAndTimeout implements recipes.JobPolicy.
func (k *kinds) TimesAndTimeout(p Payload) (int, time.Duration) {
	h := k.byName[p.Kind]
	return h.times, h.timeout
}
