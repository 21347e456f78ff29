// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The queue's machinery holds jobs as values of type any. These tests check that
// users cannot tell.

type parcel struct{ To string }

// weekdays is a codec for an interface type, which JSON cannot decode.
type weekdays struct{}

func (weekdays) Encode(day fmt.Stringer) ([]byte, error) {
	if day == nil {
		return nil, nil
	}
	return []byte{byte(day.(time.Weekday))}, nil
}

func (weekdays) Decode(data []byte) (day fmt.Stringer, _ error) {
	if len(data) > 0 {
		day = time.Weekday(data[0])
	}
	return day, nil
}

// seenBy is a JobPolicy that reports the jobs that it is asked about.
type seenBy[T any] func(T)

func (see seenBy[T]) TimesAndTimeout(job T) (int, time.Duration) {
	see(job)
	return 1, 0
}

func TestJobsKeepTheirValues(t *testing.T) {
	t.Run("nil pointer", keepsValue[*parcel](nil, nil))
	t.Run("pointer", keepsValue(nil, &parcel{"home"}))
	t.Run("nil any", keepsValue[any](nil, nil))
	t.Run("any", keepsValue[any](nil, map[string]any{"to": "home"}))
	t.Run("slice of any", keepsValue(nil, []any{"a", nil}))
	t.Run("nil interface", keepsValue[fmt.Stringer](weekdays{}, nil))
	t.Run("interface", keepsValue[fmt.Stringer](weekdays{}, time.Friday))
}

// keepsValue returns a test that passes job through each call that takes or
// returns a job.
func keepsValue[T any](codec recipes.Codec[T], job T) func(*testing.T) {
	return func(t *testing.T) {
		check := func(call string, got T, ok bool, err error) {
			t.Helper()
			if !ok || err != nil || !reflect.DeepEqual(got, job) {
				t.Errorf("%s: got %#v, %t, %v, want %#v", call, got, ok, err, job)
			}
		}
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			src := source(ctx, c.Member(0))
			q := &recipes.Queue[T]{Session: src, Path: "/q", Codec: codec}
			must(t, q.PutAll(ctx, job, job))
			must(t, q.Put(ctx, job))
			_, err := q.Enqueue(ctx, job, recipes.EnqueueOptions{ID: "last"})
			must(t, err)
			found, err := q.Job(ctx, "last")
			check("Job", found.Value, true, err)
			check("Jobs", listJobs(t, ctx, q)[0].Value, true, nil)
			got, ok, err := q.Peek(ctx)
			check("Peek", got, ok, err)
			got, ok, err = q.TryTake(ctx)
			check("TryTake", got, ok, err)
			got, err = q.Take(ctx)
			check("Take", got, true, err)
			m, err := q.Receive(ctx)
			must(t, err)
			check("Receive", m.Value, true, m.Ack(ctx))

			// The job is converted, because the two codecs are not equal.
			dead := &recipes.Queue[T]{Session: src, Path: "/dead", Codec: &counted[T]{Codec: codec}}
			var asked, handled []T
			letters := workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
				retry := recipes.Retry[T]{Failed: dead, PerJob: seenBy[T](func(job T) { asked = append(asked, job) })}
				return q.Work(ctx, 1, retry, func(_ context.Context, m *recipes.Message[T]) error {
					handled = append(handled, m.Value)
					return errors.New("no")
				})
			})
			check("PerJob", asked[0], len(asked) == 1, nil)
			check("Work", handled[0], len(handled) == 1, nil)
			check("the dead letter", letters[0].Value, true, nil)
			moved, err := dead.Redrive(ctx, q)
			check("Redrive", listJobs(t, ctx, q)[0].Value, moved == 1, err)

			sharded := &recipes.ShardedQueue[T]{Session: src, Path: "/s", Codec: codec}
			must(t, sharded.Put(ctx, job))
			m, err = sharded.Receive(ctx)
			must(t, err)
			check("ShardedQueue.Receive", m.Value, true, m.Ack(ctx))
		})
	}
}

// counted counts the jobs that its Codec encodes. A nil Codec means JSON.
type counted[T any] struct {
	recipes.Codec[T]
	encoded atomic.Int32
}

func (c *counted[T]) codec() recipes.Codec[T] {
	if c.Codec == nil {
		return recipes.JSON[T]{}
	}
	return c.Codec
}

func (c *counted[T]) Encode(job T) ([]byte, error) {
	c.encoded.Add(1)
	return c.codec().Encode(job)
}

func (c *counted[T]) Decode(data []byte) (T, error) { return c.codec().Decode(data) }

// If both queues have the same codec, a dead letter keeps the bytes of its job,
// including the fields that the worker does not know.
func TestDeadLetterIsStoredOnceAndNotEncodedAgain(t *testing.T) {
	own := new(counted[parcel])
	for name, codecs := range map[string][2]recipes.Codec[parcel]{
		"default":          {nil, nil},
		"default and JSON": {nil, recipes.JSON[parcel]{}},
		"user's":           {own, own},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				src := source(ctx, c.Member(0))
				stored := `{"unknown": 1, "To": "` + strings.Repeat("x", 10_000) + `"}`
				must(t, (&recipes.Queue[[]byte]{Session: src, Path: "/q", Codec: recipes.Raw{}}).Put(ctx, []byte(stored)))
				q := &recipes.Queue[parcel]{Session: src, Path: "/q", Codec: codecs[0]}
				dead := &recipes.Queue[parcel]{Session: src, Path: "/dead", Codec: codecs[1]}
				letters := workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
					return q.Work(ctx, 1, recipes.Retry[parcel]{Failed: dead}, func(context.Context, *recipes.Message[parcel]) error {
						return recipes.ErrGiveUp
					})
				})
				total := 0
				for _, path := range below(t, ctx, c.Member(0), "/") {
					total += len(dataOf(t, ctx, c.Member(0), path).Data)
				}
				if got := string(letters[0].Data); got != stored || total >= 2*len(stored) {
					t.Errorf("the tree holds %d bytes, and the dead letter is %.40s, want one copy of %.40s", total, got, stored)
				}
				_, err := dead.Redrive(ctx, q)
				must(t, err)
				if got := string(listJobs(t, ctx, q)[0].Data); got != stored || own.encoded.Load() != 0 {
					t.Errorf("redriven as %.40s after %d calls of Encode, want %.40s after none", got, own.encoded.Load(), stored)
				}
			})
		})
	}
}

// panicking is JSON, except that it panics on the job "bad".
type panicking struct{ recipes.JSON[string] }

func (c panicking) Encode(job string) ([]byte, error) {
	if job == "bad" {
		panic("cannot encode")
	}
	return c.JSON.Encode(job)
}

func (c panicking) Decode(data []byte) (string, error) {
	if string(data) == `"bad"` {
		panic("cannot decode")
	}
	return c.JSON.Decode(data)
}

// A codec's panic goes to the caller. Work leaves the job to other workers, and
// goes on.
func TestPanicOfACodec(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.PutAll(ctx, "bad", "good"))
		jobs.Codec = panicking{}
		for want, call := range map[string]func(){
			"cannot encode": func() { _ = jobs.Put(ctx, "bad") },
			"cannot decode": func() { _, _, _ = jobs.Peek(ctx) },
		} {
			func() {
				defer func() {
					if got := recover(); got != want {
						t.Errorf("got the panic %v, want %q", got, want)
					}
				}()
				call()
			}()
		}
		wantDeadLetter(t, failAll(t, ctx, jobs, dead, 1, 1)[0], `"good"`, "cannot send good", 1)
		jobs.Codec = nil
		if left := listJobs(t, ctx, jobs); len(left) != 1 || left[0].Value != "bad" {
			t.Errorf(`got %+v, want only "bad"`, left)
		}
	})
}

// Each call uses the fields that the queue has at that time.
func TestQueueUsesFieldsThatAreSetLater(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[[]byte](nil, "/elsewhere")
		tenant := q.Tenant("a")
		q.Session, q.Path = source(ctx, c.Member(0)), "/q"
		must(t, q.Put(ctx, []byte("json")))
		q.Codec, q.MaxItems = recipes.Raw{}, 2
		_, err := q.Enqueue(ctx, []byte("raw"), recipes.EnqueueOptions{Tenant: "a"})
		must(t, err)
		wants(t, q.PutAll(ctx, nil, nil, nil), zk.ErrBadArguments)

		var got []string
		for _, job := range listJobs(t, ctx, q) {
			got = append(got, string(job.Value))
		}
		for job, err := range tenant.Jobs(ctx, "") {
			must(t, err)
			got = append(got, string(job.Value))
		}
		if want := []string{`"anNvbg=="`, "raw", "raw"}; !reflect.DeepEqual(got, want) {
			t.Errorf("got the jobs %q, want %q", got, want)
		}
	})
}
