// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// buggyJobs fail without returning an ordinary error. The key is part of the
// stored error.
var buggyJobs = map[string]func() error{
	"panic: a bug":            func() error { panic("a bug") },
	"panic: context canceled": func() error { panic(context.Canceled) },
	"runtime.Goexit":          func() error { runtime.Goexit(); return nil },
	"nil pointer dereference": func() error { return (*fs.PathError)(nil) },
}

// The job is retried, and its only worker continues with the next job.
func TestWorkPanicIsAFailedAttempt(t *testing.T) {
	for cause, bug := range buggyJobs {
		t.Run(cause, func(t *testing.T) {
			eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, dead *textQueue) {
				must(t, jobs.Put(ctx, "poison"))
				must(t, jobs.Put(ctx, "good"))
				runs, began := map[string]int{}, time.Now()
				got := workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
					retry := recipes.Retry[string]{Times: 3, Failed: dead}
					return jobs.Work(ctx, 1, retry, func(ctx context.Context, m *textMessage) error {
						runs[m.Value]++
						if m.Value == "poison" {
							return bug()
						}
						return nil
					})
				})
				wantDeadLetter(t, got[0], `"poison"`, cause, 3)
				if runs["poison"] != 3 || runs["good"] != 1 || time.Since(began) < 3*time.Second {
					t.Errorf("runs after %v: %v, want 3 of poison and 1 of good, in at least 3s", time.Since(began), runs)
				}
			})
		})
	}
}

// A panic is not a graceful shutdown, even if its value is ctx's error.
func TestWorkPanicDuringShutdownIsAnAttempt(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "poison"))
		working, stop := context.WithCancel(ctx)
		err := jobs.Work(working, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error {
			stop()
			panic(working.Err())
		})
		wants(t, err, context.Canceled)
		if got := listJobs(t, ctx, dead); len(got) != 1 {
			t.Errorf("dead letters: %v, want one", got)
		}
	})
}

// poisonedCodec panics on the value "poison".
type poisonedCodec struct{ recipes.JSON[string] }

func (c poisonedCodec) Decode(b []byte) (string, error) {
	if string(b) == `"poison"` {
		panic("a bug")
	}
	return c.JSON.Decode(b)
}

// The job moves to the dead-letter queue, or stays if there is none.
func TestWorkCodecPanicIsADecodeError(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *textQueue) {
		plain := &textQueue{Session: jobs.Session, Path: jobs.Path, Layout: jobs.Layout}
		jobs.Codec = poisonedCodec{}
		must(t, jobs.Put(ctx, "poison"))
		must(t, jobs.Put(ctx, "good"))
		working, stop := context.WithCancel(ctx)
		wants(t, jobs.Work(working, 1, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
			stop()
			return nil
		}), context.Canceled)
		if left := listJobs(t, ctx, plain); len(left) != 1 || left[0].Value != "poison" {
			t.Fatalf("jobs left: %v, want only poison", left)
		}
		jobs = &textQueue{Session: jobs.Session, Path: jobs.Path, Layout: jobs.Layout, Codec: poisonedCodec{}}
		ran := make(chan string, 1)
		defer startWork(t, ctx, jobs, 1, recipes.Retry[string]{Times: 3, Failed: dead}, func(_ context.Context, m *textMessage) error {
			ran <- m.Value
			return nil
		})()
		must(t, plain.Put(ctx, "next"))
		if got := soon(t, "it blocks the queue", ran); got != "next" || len(listJobs(t, ctx, dead)) > 0 {
			t.Errorf("%q runs, want \"next\" and no dead letter yet", got)
		}
		for skips := 0; skips < 20 && len(listJobs(t, ctx, dead)) == 0; skips++ { // each ends one postponement
			must(t, c.Advance(ctx, time.Hour))
			time.Sleep(11 * time.Second)
		}
		eventually(t, "it never becomes a dead letter", func() bool { return len(listJobs(t, ctx, dead)) > 0 })
		wantDeadLetter(t, listJobs(t, ctx, dead)[0], `"poison"`, "poisonedCodec.Decode", 1)
	})
}

func TestCronContinuesAfterPanic(t *testing.T) {
	for cause, bug := range buggyJobs {
		t.Run(cause, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				running, stop := context.WithCancel(ctx)
				defer stop()
				done := started(1, func(int) error {
					return newCron(source(ctx, c.Member(0))).Run(running, func(context.Context, *recipes.Tick) error { return bug() })
				})
				failed := awaitStatus(t, ctx, source(ctx, c.Member(0)), func(st recipes.CronStatus) bool { return st.Error != "" })
				if !strings.Contains(failed.Error, cause) || failed.Attempt != 1 {
					t.Errorf("got %+v, want %q in the error of attempt 1", failed, cause)
				}
				awaitStatus(t, ctx, source(ctx, c.Member(0)), func(st recipes.CronStatus) bool { return st.Last.After(failed.Last) })
				stop()
				wants(t, soon(t, "Run does not return", done), context.Canceled)
			})
		})
	}
}

func TestLiveKeepsLastGoodAfterPanic(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		v := &recipes.Value[string]{Session: source(ctx, c.Member(0)), Path: "/v", Codec: poisonedCodec{}, Default: "first"}
		following, stop := context.WithCancel(ctx)
		defer stop()
		live, err := v.Live(following)
		must(t, err)
		for _, step := range [][2]string{{"poison", "first"}, {"second", "second"}} {
			changed := live.Changed()
			must(t, v.Set(ctx, step[0]))
			soon(t, "no change", changed)
			_, rejected := errors.AsType[*recipes.DecodeError](live.Err())
			if live.Get() != step[1] || rejected != (step[0] == "poison") {
				t.Errorf("after %s: %s, %v, want %s, and a DecodeError only after poison", step[0], live.Get(), live.Err(), step[1])
			}
		}
	})
}

type panicky struct {
	recipes.JSON[string]
	calls *int
}

func (p panicky) Decode(b []byte) (string, error) {
	*p.calls++
	if *p.calls == 1 {
		panic("a bug in the codec")
	}
	return p.JSON.Decode(b)
}

// If a codec panics once in Receive, another waiting consumer gets the job.
func TestJobSurvivesCodecPanicInReceive(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		queue, sharded := recipes.NewQueue[string](s, "/queue"), recipes.NewShardedQueue[string](s, "/sharded")
		receive := func(receive func(ctx context.Context) (*recipes.Message[string], error)) func() (string, error) {
			return func() (string, error) {
				m, err := receive(ctx)
				if err != nil {
					return "", err
				}
				return m.Value, m.Ack(ctx)
			}
		}
		for name, tc := range map[string]struct {
			put   func(ctx context.Context, item string) error
			codec *recipes.Codec[string]
			get   func() (string, error)
		}{
			"Receive":              {queue.Put, &queue.Codec, receive(queue.Receive)},
			"Take":                 {queue.Put, &queue.Codec, func() (string, error) { return queue.Take(ctx) }},
			"ShardedQueue.Receive": {sharded.Put, &sharded.Codec, receive(sharded.Receive)},
		} {
			*tc.codec = panicky{calls: new(int)}
			got := make(chan string, 2)
			for range 2 {
				go func() {
					defer func() {
						if p := recover(); p != nil {
							got <- "panic"
						}
					}()
					item, err := tc.get()
					if err != nil {
						item = err.Error()
					}
					got <- item
				}()
			}
			time.Sleep(time.Second)
			must(t, tc.put(ctx, "job"))
			// The job is released before the panic reaches its caller, so either may come first.
			both := []string{soon(t, name+" does not return", got), soon(t, name+" has lost the item", got)}
			slices.Sort(both)
			if want := []string{"job", "panic"}; !slices.Equal(both, want) {
				t.Errorf("%s: the two callers got %q, want %q", name, both, want)
			}
		}
	})
}
