// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/big"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

const (
	emptyStructWarning = "has no exported fields"
	mixedLocksWarning  = "a Lock and an RWLock"
)

type (
	hiddenMail   struct{ to string }
	optionalMail struct {
		To string `json:",omitempty"`
	}
	chainedMail struct {
		*chainedMail
		to string
	}
	selfEncoded    struct{ to string }
	pointerEncoded struct{ to string }
)

func (selfEncoded) MarshalJSON() ([]byte, error)     { return []byte("{}"), nil }
func (*pointerEncoded) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

// emptyCodec stands for a user's codec, which may keep unexported fields.
type emptyCodec struct{ recipes.JSON[hiddenMail] }

func (emptyCodec) Encode(m hiddenMail) ([]byte, error) { return []byte(m.to + "{}"), nil }

// mistakeBubble is a bubble in a process that has not warned yet.
func mistakeBubble(t *testing.T, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged)) {
	recipes.ForgetMistakes()
	log := &logged{}
	quietBubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) { fn(t, ctx, c, log) })
}

func TestEveryRecipeWarnsOnceOfAnEmptyStruct(t *testing.T) {
	mail, none := hiddenMail{"ada"}, recipes.EnqueueOptions{}
	queue := func(s zk.SessionSource) *recipes.Queue[hiddenMail] { return recipes.NewQueue[hiddenMail](s, "/q") }
	value := func(s zk.SessionSource) *recipes.Value[hiddenMail] { return recipes.NewValue[hiddenMail](s, "/v") }
	offer := func(ctx context.Context, r *recipes.Registry[hiddenMail], first, then hiddenMail) error {
		k, err := r.Offer(ctx, "web", "a:80", first)
		if err != nil {
			return err
		}
		defer k.Close()
		return k.Update(ctx, recipes.Instance[hiddenMail]{Enabled: true, Payload: then})
	}
	for name, store := range map[string]func(context.Context, zk.SessionSource) error{
		"Put": func(ctx context.Context, s zk.SessionSource) error { return queue(s).Put(ctx, mail) },
		"Enqueue": func(ctx context.Context, s zk.SessionSource) error {
			return failureOf(queue(s).Enqueue(ctx, mail, none))
		},
		"EnqueueOps": func(ctx context.Context, s zk.SessionSource) error {
			return failureOf(queue(s).EnqueueOps(ctx, mail, none))
		},
		"PutOps": func(ctx context.Context, s zk.SessionSource) error {
			open, err := s.Session(ctx)
			return errors.Join(err, failureOf(queue(open).PutOps(mail)))
		},
		"ShardedQueue": func(ctx context.Context, s zk.SessionSource) error {
			return recipes.NewShardedQueue[hiddenMail](s, "/q").Put(ctx, mail)
		},
		"Kind": func(ctx context.Context, s zk.SessionSource) error {
			return failureOf(jobs.Kind[hiddenMail]{Name: "mail"}.Enqueue(ctx, jobs.NewPool(s, "/pool"), mail, none))
		},
		"Tree": func(ctx context.Context, s zk.SessionSource) error {
			return queue(recipes.NewTree(s, "/tree")).Put(ctx, mail)
		},
		"Set": func(ctx context.Context, s zk.SessionSource) error { return value(s).Set(ctx, mail) },
		"SetIf": func(ctx context.Context, s zk.SessionSource) error {
			_, at, err := value(s).Get(ctx)
			return errors.Join(err, value(s).SetIf(ctx, mail, at))
		},
		"Update": func(ctx context.Context, s zk.SessionSource) error {
			return failureOf(value(s).Update(ctx, func(hiddenMail) (hiddenMail, error) { return mail, nil }))
		},
		"Model": func(ctx context.Context, s zk.SessionSource) error {
			return recipes.NewModel[hiddenMail](s, "/{user}").Put(ctx, "/ada", mail)
		},
		"Offer": func(ctx context.Context, s zk.SessionSource) error {
			return offer(ctx, recipes.NewRegistry[hiddenMail](s, "/r"), mail, hiddenMail{})
		},
		"Registration.Update": func(ctx context.Context, s zk.SessionSource) error {
			return offer(ctx, recipes.NewRegistry[hiddenMail](s, "/r"), hiddenMail{}, mail)
		},
	} {
		t.Run(name, func(t *testing.T) {
			mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
				for range 3 {
					must(t, store(ctx, c.Member(0)))
				}
				if n := log.times(emptyStructWarning); n != 1 || !log.has("recipes_test.hiddenMail") || !log.has("export its fields") {
					t.Errorf("got %d warnings, want one with the type and the remedy", n)
				}
			})
		})
	}
}

func TestOnlyStructsThatLoseAllDataGetAWarning(t *testing.T) {
	mail := hiddenMail{"ada"}
	var boxed any = &mail
	chain := &chainedMail{to: "ada"}
	chain.chainedMail = chain
	lossy := []any{
		mail, &mail, &boxed, []hiddenMail{mail}, map[string]*hiddenMail{"a": &mail}, chain, errors.New("x"),
		pointerEncoded{"ada"}, *big.NewInt(1), // JSON does not call the methods of their pointers.
		&struct {
			sync.Mutex
			hiddenMail
		}{hiddenMail: mail},
	}
	sound := []any{
		nil, "{}", struct{}{}, &struct{}{}, hiddenMail{}, &hiddenMail{}, (*hiddenMail)(nil), []any{nil, struct{}{}},
		map[string]int{}, map[string]struct{}{"a": {}}, optionalMail{}, time.Now(), big.NewInt(1),
		selfEncoded{"ada"}, &pointerEncoded{"ada"}, []pointerEncoded{{"ada"}}, struct{ selfEncoded }{selfEncoded{"ada"}},
		struct {
			*optionalMail
			cached int
		}{cached: 1},
		struct {
			Tags  []string `json:",omitempty"`
			Token string   `json:"-"`
		}{[]string{}, "secret"},
	}
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		for want, values := range [][]any{sound, lossy} {
			for _, v := range values {
				recipes.ForgetMistakes()
				before := log.times(emptyStructWarning)
				must(t, failureOf(recipes.NewQueue[any](s, "/q").Encode(v)))
				if got := log.times(emptyStructWarning) - before; got != want {
					t.Errorf("a %T gets %d warnings, want %d", v, got, want)
				}
			}
		}
		recipes.ForgetMistakes()
		must(t, (&recipes.Queue[hiddenMail]{Session: s, Path: "/q", Codec: emptyCodec{}}).Put(ctx, mail))
		must(t, (&recipes.Value[hiddenMail]{Session: s, Path: "/v", Codec: emptyCodec{}}).Set(ctx, mail))
		if log.times(emptyStructWarning) != len(lossy) {
			t.Error("a user's codec gets a warning")
		}
	})
}

// An outbox encodes its jobs in this way.
func TestWarningWithoutASessionOpensNone(t *testing.T) {
	var standard logged
	defer log.SetOutput(log.Writer())
	log.SetOutput(&standard)
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *logged) {
		m := c.Member(0)
		must(t, session(t, ctx, m).Sync(ctx))
		before := m.Applied()
		for i, src := range []zk.SessionSource{nil, (*zk.Session)(nil), m} {
			recipes.ForgetMistakes()
			must(t, failureOf(recipes.NewQueue[hiddenMail](src, "/q").Encode(hiddenMail{"ada"})))
			if n := standard.times(emptyStructWarning); n != i+1 {
				t.Errorf("the default logger has %d warnings, want %d", n, i+1)
			}
		}
		time.Sleep(10 * time.Millisecond)
		if m.Applied() != before {
			t.Error("the warning has cost a write")
		}
	})
}

func TestLockBesideRWLockWarnsOnceForAPath(t *testing.T) {
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		acquire := func(how, path string, layout recipes.Layout) *recipes.Held {
			lock := &recipes.Lock{Session: s, Path: path, Layout: layout}
			rw := &recipes.RWLock{Session: s, Path: path, Layout: layout}
			h, err := map[string]func(context.Context) (*recipes.Held, error){
				"Acquire": lock.Acquire, "TryAcquire": lock.TryAcquire,
				"LockAll": func(ctx context.Context) (*recipes.Held, error) { return recipes.LockAll(ctx, s, path) },
				"Lock":    rw.Lock, "TryLock": rw.TryLock, "RLock": rw.RLock, "TryRLock": rw.TryRLock,
			}[how](ctx)
			must(t, err)
			return h
		}
		for i, row := range []struct {
			holder, next string
			layout       recipes.Layout
		}{
			{"Acquire", "Lock", 0}, {"Acquire", "TryLock", 0}, {"Acquire", "RLock", 0}, {"Acquire", "TryRLock", 0},
			{"Lock", "Acquire", 0}, {"Lock", "TryAcquire", 0}, {"Lock", "LockAll", 0},
			{"RLock", "Acquire", 0}, {"RLock", "Acquire", recipes.Kazoo},
		} {
			path := fmt.Sprint("/l", i)
			holder := acquire(row.holder, path, row.layout)
			for range 3 {
				must(t, acquire(row.next, path, row.layout).Release(ctx))
			}
			must(t, holder.Release(ctx))
			if n := log.times(mixedLocksWarning); n != i+1 || !log.has("path="+path) || !log.has("a new path") {
				t.Fatalf("%+v: got %d warnings, want %d, with the path and the remedy", row, n, i+1)
			}
		}
	})
}

func TestLocksThatExcludeEachOtherGetNoWarning(t *testing.T) {
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		lock, rw := recipes.NewLock(s, "/lock"), recipes.NewRWLock(s, "/rw")
		kazooLock := &recipes.Lock{Session: s, Path: "/kazoo", Layout: recipes.Kazoo}
		kazooRW := &recipes.RWLock{Session: s, Path: "/kazoo", Layout: recipes.Kazoo}
		for _, line := range [][]func(context.Context) (*recipes.Held, error){
			{lock.Acquire, lock.Acquire},
			{rw.RLock, rw.RLock, rw.Lock, rw.RLock, rw.RLock},
			{kazooLock.Acquire, kazooRW.Lock, kazooLock.Acquire, kazooRW.RLock, kazooRW.RLock},
		} {
			var holders sync.WaitGroup
			for _, acquire := range line {
				holders.Go(func() {
					err := recipes.Do(ctx, acquire, func(context.Context, *recipes.Held) error {
						time.Sleep(time.Second)
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
				time.Sleep(100 * time.Millisecond)
			}
			holders.Wait()
		}
		if log.has(mixedLocksWarning) {
			t.Error("got a warning, want none")
		}
	})
}
