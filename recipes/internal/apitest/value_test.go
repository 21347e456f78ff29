// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type settings struct {
	Workers int      `json:"workers"`
	Hosts   []string `json:"hosts"`
}

// pickyCodec is a codec that rejects one number.
type pickyCodec struct{ recipes.JSON[int] }

func (c pickyCodec) Encode(v int) ([]byte, error) {
	if v == 13 {
		return nil, errors.New("not that")
	}
	return c.JSON.Encode(v)
}

// yielded is what an iterator has yielded once.
type yielded[T any] struct {
	v   T
	err error
}

// stream is what a watch of a value yields.
func stream[T any](ctx context.Context, v *recipes.Value[T]) (got <-chan yielded[T]) {
	ch := make(chan yielded[T], 1000)
	go func() {
		defer close(ch)
		for x, err := range v.Watch(ctx) {
			ch <- yielded[T]{x, err}
		}
	}()
	return ch
}

func TestValueGetSetAndSetIf(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		v := recipes.NewValue[settings](s, "/app/settings")
		v.Default = settings{Workers: 4}
		x, st, err := v.Get(ctx)
		if x.Workers != 4 || st != (zk.Stat{}) || err != nil {
			t.Errorf("got %+v, %+v, %v, want the default of 4 workers, and no Stat", x, st, err)
		}
		must(t, v.SetIf(ctx, settings{Workers: 1}, st)) // there is none
		wants(t, v.SetIf(ctx, settings{Workers: 2}, st), zk.ErrBadVersion)
		if data, _, _ := s.Get(ctx, v.Path); string(data) != `{"workers":1,"hosts":null}` {
			t.Errorf("stored as %s, want 1 worker and null for the hosts", data)
		}
		x, st, err = v.Get(ctx)
		if x.Workers != 1 || st.Version != 0 || err != nil {
			t.Errorf("got %+v, %+v, %v, want 1 worker at version 0", x, st, err)
		}
		must(t, v.SetIf(ctx, settings{Workers: 2}, st))
		wants(t, v.SetIf(ctx, settings{Workers: 3}, st), zk.ErrBadVersion)
		must(t, s.Delete(ctx, v.Path, zk.AnyVersion))
		must(t, v.Set(ctx, settings{Workers: 5}))
		wants(t, v.SetIf(ctx, settings{Workers: 6}, st), zk.ErrBadVersion) // version 0 again, of another incarnation: CNT-S3
		must(t, v.Set(ctx, settings{Workers: 7}))
		x, err = v.Update(ctx, func(x settings) (settings, error) {
			x.Hosts = append(x.Hosts, "a")
			return x, nil
		})
		if x.Workers != 7 || len(x.Hosts) != 1 || err != nil {
			t.Errorf("got %+v, %v, want 7 workers and one host", x, err)
		}
		no := errors.New("no")
		_, st, _ = v.Get(ctx)
		x, err = v.Update(ctx, func(settings) (settings, error) { return settings{Workers: 9}, no })
		if x.Workers != 0 || !errors.Is(err, no) {
			t.Errorf("got %+v, %v, want the zero value and the function's error", x, err)
		}
		if _, now, _ := v.Get(ctx); now != st {
			t.Error("a refused update has changed something")
		}
		for _, bad := range []*recipes.Value[settings]{{Path: "/v"}, {Session: s, Path: "v"}, {Session: s, Path: "/"}} {
			_, _, err := bad.Get(ctx)
			wants(t, err, zk.ErrBadArguments)
			wants(t, bad.Set(ctx, x), zk.ErrBadArguments)
			_, err = bad.Update(ctx, func(x settings) (settings, error) { return x, nil })
			wants(t, err, zk.ErrBadArguments)
		}
		_, err = v.Update(ctx, nil)
		wants(t, err, zk.ErrBadArguments)
		wants(t, v.Set(nil, x), zk.ErrBadArguments)
		for _, err := range v.Watch(nil) {
			wants(t, err, zk.ErrBadArguments)
		}
	})
}

// Bytes and strings are stored as they are.
func TestValueStoresBytesAndStringsUnchanged(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, data := range []string{"", "x", "\x00\xff", `"json"`, strings.Repeat("long", 1000)} {
			text, bytes := recipes.NewValue[string](s, "/text"), recipes.NewValue[[]byte](s, "/bytes")
			must(t, text.Set(ctx, data))
			must(t, bytes.Set(ctx, []byte(data)))
			a, _, err := text.Get(ctx)
			must(t, err)
			b, _, err := bytes.Get(ctx)
			must(t, err)
			stored, _, err := s.GetString(ctx, "/text")
			if a != data || string(b) != data || stored != data || err != nil {
				t.Errorf("%q: %q, %q, stored as %q, want all the same", data, a, b, stored)
			}
		}
		number := recipes.NewValue[int](s, "/number")
		must(t, number.Set(ctx, 12))
		if stored, _, _ := s.GetString(ctx, "/number"); stored != "12" {
			t.Errorf("stored as %q, want \"12\"", stored)
		}
	})
}

// Undecodable data gives an error with its path. Watchers continue, Update
// fails, and SetIf repairs it.
func TestValueBadBytes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		v := recipes.NewValue[settings](s, "/v")
		some, stop := context.WithCancel(ctx)
		got := stream(some, v)
		soon(t, "nothing", got)
		for _, data := range []string{"", "x", "[1]", `{"workers":"many"}`, "\xff"} {
			must(t, v.Set(ctx, settings{Workers: 1}))
			if y := soon(t, "nothing", got); y.err != nil || y.v.Workers != 1 {
				t.Errorf("got %+v, want 1 worker", y)
			}
			st, err := s.Set(ctx, "/v", []byte(data), zk.AnyVersion)
			must(t, err)
			x, at, get := v.Get(ctx)
			_, update := v.Update(ctx, func(x settings) (settings, error) { t.Error("the function was called, want no call"); return x, nil })
			watch := soon(t, "nothing", got)
			for _, err := range []error{get, update, watch.err} {
				decode, ok := errors.AsType[*recipes.DecodeError](err)
				if !ok || decode.Path != "/v" || decode.Zxid != st.Mzxid {
					t.Errorf("%q: got %v, want a DecodeError of /v at %v", data, err, st.Mzxid)
				}
			}
			if x.Workers != 0 || watch.v.Workers != 0 {
				t.Errorf("a value of %q: %+v, want no workers, from Get or from the watch", data, x)
			}
			must(t, v.SetIf(ctx, settings{Workers: 2}, at))
			if y := soon(t, "nothing", got); y.err != nil || y.v.Workers != 2 {
				t.Errorf("got %+v, want 2 workers", y)
			}
		}
		odd := &recipes.Value[int]{Session: s, Path: "/odd", Codec: pickyCodec{}}
		if odd.Set(ctx, 13) == nil {
			t.Error("what cannot be encoded was set")
		}
		if _, err := odd.Update(ctx, func(int) (int, error) { return 13, nil }); err == nil {
			t.Error("what cannot be encoded was set")
		}
		if _, ok, _ := s.Exists(ctx, "/odd"); ok {
			t.Error("something was written")
		}
		stop()
		for range got {
		}
	})
}

// Concurrent updates on all members each build on the previous one (VAL-S2).
func TestValueUpdate(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, 2*time.Millisecond)
		const each = 10
		var all sync.WaitGroup
		for i := range 9 {
			v := recipes.NewValue[[]int](source(ctx, c.Member(i%3)), "/list")
			all.Go(func() {
				for n := range each {
					list, err := v.Update(ctx, func(list []int) ([]int, error) { return append(list, i*each+n), nil })
					if err != nil || list[len(list)-1] != i*each+n {
						t.Errorf("got %v, %v, want %d last", list, err, i*each+n)
					}
				}
			})
		}
		all.Wait()
		must(t, c.Quiesce(ctx))
		list, st, err := recipes.NewValue[[]int](source(ctx, c.Member(0)), "/list").Get(ctx)
		must(t, err)
		last := map[int]int{}
		for _, x := range list {
			if n := x % each; n != last[x/each] {
				t.Errorf("%d out of order, want %d next from its writer", x, last[x/each])
			}
			last[x/each]++
		}
		if len(list) != 9*each || st.Version != 9*each-1 {
			t.Errorf("%d of %d, version %d, want all, and version %d", len(list), 9*each, st.Version, 9*each-1)
		}
	})
}

// A watch shows states in order, the last one always, and nothing twice; it
// leaves no watch behind (VAL-S1, VAL-L1).
func TestValueWatch(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		writer := recipes.NewValue[int](source(ctx, c.Member(leader(t, ctx, c))), "/v")
		writer.Default = -1
		some, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		for i := range 6 {
			v := recipes.NewValue[int](source(ctx, c.Member(at)), "/v")
			v.Default = -1
			all.Go(func() {
				last := -2
				for x, err := range v.Watch(some) {
					if err != nil {
						break
					}
					if x <= last { // VAL-S1
						t.Errorf("%d after %d, want a greater one", x, last)
					}
					last = x
					if i > 2 {
						time.Sleep(time.Duration(i) * 10 * time.Millisecond)
					}
				}
				if last != 99 { // VAL-L1
					t.Errorf("the last is %d, want 99", last)
				}
			})
		}
		synctest.Wait()
		for i := range 100 {
			must(t, writer.Set(ctx, i))
			if i == 50 {
				crashed := crashLeader(t, ctx, c)
				must(t, c.Restart(ctx, crashed))
				writer.Session = source(ctx, c.Member(at))
			}
		}
		time.Sleep(time.Second)
		stop()
		all.Wait()
		synctest.Wait()
		for i := range 3 {
			if n := c.Member(i).Stats().Watches; n != 0 { // VAL-L2
				t.Errorf("%d watches on member %d, want none", n, i)
			}
		}
	})
}

// The rows of the table of reactions.
func TestValueEvents(t *testing.T) {
	t.Run("the session expires", func(t *testing.T) {
		bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			shared, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			some, stop := context.WithCancel(ctx)
			bound, free := stream(some, recipes.NewValue[int](shared, "/v")), stream(some, recipes.NewValue[int](source(ctx, c.Member(at)), "/v"))
			soon(t, "nothing", bound)
			soon(t, "nothing", free)
			other := recipes.NewValue[int](source(ctx, c.Member((at+1)%3)), "/v")
			must(t, other.Set(ctx, 1))
			soon(t, "nothing", bound)
			soon(t, "nothing", free)
			must(t, c.Expire(ctx, shared))
			wants(t, soon(t, "it continues", bound).err, zk.ErrSessionExpired)
			if _, ok := <-bound; ok {
				t.Error("the channel is still open")
			}
			must(t, other.Set(ctx, 2))
			if y := soon(t, "nothing", free); y.v != 2 || y.err != nil { // once: 1 was yielded before
				t.Errorf("got %+v, want 2", y)
			}
			stop()
			wants(t, soon(t, "it continues", free).err, context.Canceled)
		})
	})
	t.Run("an operator deletes the znode", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			v := recipes.NewValue[int](s, "/v")
			v.Default = 100
			some, stop := context.WithCancel(ctx)
			got := stream(some, v)
			for i := range 5 {
				if y := soon(t, "nothing", got); y.v != 100 || y.err != nil {
					t.Errorf("got %+v, want 100", y)
				}
				must(t, v.Set(ctx, i)) // version 0 each time
				if y := soon(t, "nothing", got); y.v != i || y.err != nil {
					t.Errorf("got %+v, want %d", y, i)
				}
				must(t, s.Delete(ctx, "/v", zk.AnyVersion))
			}
			soon(t, "nothing", got)
			stop()
			wants(t, soon(t, "it continues", got).err, context.Canceled)
			synctest.Wait()
			if n := c.Member(0).Stats().Watches; n != 0 { // VAL-L2
				t.Errorf("%d watches, want none", n)
			}
		})
	})
	t.Run("a partition, and a snapshot after it", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			s, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: 2 * time.Minute})
			must(t, err)
			some, stop := context.WithCancel(ctx)
			got := stream(some, recipes.NewValue[int](s, "/v"))
			soon(t, "nothing", got)
			far := session(t, ctx, c.Member((at+1)%3))
			v := recipes.NewValue[int](far, "/v")
			leaveBehind(t, ctx, c, at, far, func() {
				for i := range 200 {
					must(t, v.Set(ctx, i))
				}
			})
			healCluster(c)
			if y := soon(t, "nothing", got); y.v != 199 || y.err != nil { // VAL-L1
				t.Errorf("got %+v, want 199", y)
			}
			stop()
			wants(t, soon(t, "it continues", got).err, context.Canceled)
		})
	})
	t.Run("ctx ends in the middle of a write", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			s, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: 2 * time.Minute})
			must(t, err)
			v := recipes.NewValue[string](s, "/v")
			must(t, v.Set(ctx, "old"))
			for name, write := range map[string]func(context.Context) error{
				"set": func(ctx context.Context) error { return v.Set(ctx, "new") },
				"update": func(ctx context.Context) error {
					_, err := v.Update(ctx, func(string) (string, error) { return "new", nil })
					return err
				},
			} {
				isolateMember(c, at)
				some, cancel := context.WithTimeout(ctx, time.Second)
				err := write(some)
				cancel()
				wants(t, err, context.DeadlineExceeded)
				if !zk.MaybeApplied(err) {
					t.Errorf("%s: got %v, want an error that says the outcome is unknown", name, err)
				}
				healCluster(c)
				must(t, s.Sync(ctx))
				if x, _, err := v.Get(ctx); x != "new" && x != "old" || err != nil {
					t.Errorf("got %q, %v, want new or old", x, err)
				}
				must(t, v.Set(ctx, "old"))
			}
		})
	})
}

// The cost of a value matches its comment.
func TestValueCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		s, m := session(t, ctx, c.Member(at)), c.Member(at)
		v := recipes.NewValue[int](s, "/v")
		costs := func(what string, entries, linear int64, fn func()) {
			t.Helper()
			if p := spendOn(m, fn); p.Entries != entries || p.Rounds != linear {
				t.Errorf("%s: %+v, want %d entries, %d rounds", what, p, entries, linear)
			}
		}
		one := func(x int) (int, error) { return x + 1, nil }
		costs("the first set", 1, 0, func() { must(t, v.Set(ctx, 1)) })
		costs("set", 1, 0, func() { must(t, v.Set(ctx, 2)) })
		costs("get", 0, 0, func() { v.Get(ctx) })
		costs("update", 1, 0, func() { v.Update(ctx, one) })
		_, st, _ := v.Get(ctx)
		costs("set if", 1, 0, func() { must(t, v.SetIf(ctx, 9, st)) })
		costs("a refused update", 0, 1, func() { v.Update(ctx, func(int) (int, error) { return 0, errors.New("no") }) })
		costs("an update that was behind", 3, 0, func() { // the other one, one that fails, one that does not
			interfere := true
			_, err := v.Update(ctx, func(x int) (int, error) {
				if interfere {
					interfere = false
					must(t, v.Set(ctx, 50))
					return x + 1, nil
				}
				return x + 1, nil
			})
			must(t, err)
		})
		if x, _, _ := v.Get(ctx); x != 51 {
			t.Errorf("got %d, want 51", x)
		}
	})
}

// A function's refusal does not count if its input could not be confirmed,
// because a newer value may have been written before the call.
func TestValueRefusalUnconfirmed(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		s := session(t, ctx, c.Member(f))
		v := recipes.NewValue[int](s, "/v")
		must(t, v.Set(ctx, 1))
		isolateMember(c, f)
		refused, asked := errors.New("refused"), make(chan int, 1000)
		ended := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := v.Update(ctx, func(old int) (int, error) { asked <- old; return 0, refused })
				ended <- err
			}()
		}
		if old := <-asked; old != 1 {
			t.Errorf("it was asked of %d, want 1", old)
		}
		synctest.Wait()
		must(t, crashMember(c, f))
		for range 2 {
			if err := <-ended; err == nil || errors.Is(err, refused) {
				t.Errorf("the update ended with %v, want an error other than %v", err, refused)
			}
		}
	})
}

// A recipe returns copies, so a caller that changes one affects no other.
func TestReturnedValuesAreCopies(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		type node struct {
			Tags map[string][]string
			Any  any
			Next *node
		}
		v := recipes.NewValue[*node](source(ctx, m), "/value")
		v.Default = &node{Tags: map[string][]string{"a": {"b"}}, Any: []any{map[string]any{"n": 1}}}
		v.Default.Next = v.Default // a custom codec may store that
		for range 2 {
			x, _, err := v.Get(ctx)
			must(t, err)
			if x == v.Default || x.Next != x || x.Tags["a"][0] != "b" || x.Any.([]any)[0].(map[string]any)["n"] != 1 {
				t.Errorf("got %+v, want an unchanged copy of the default, with its cycle", x)
			}
			x.Tags["a"][0], x.Tags["c"] = "changed", nil
			x.Any.([]any)[0].(map[string]any)["n"] = 2
		}
		if len(v.Default.Tags) != 1 {
			t.Errorf("the default is %v, want one tag", v.Default.Tags)
		}
		services := recipes.NewRegistry[map[string]string](source(ctx, m), "/services")
		in := recipes.Instance[map[string]string]{Name: "web", ID: "1", Enabled: true, Payload: map[string]string{"zone": "a"}}
		registered, err := services.Register(ctx, in)
		must(t, err)
		defer registered.Deregister(ctx)
		in.Payload["zone"] = "changed"
		web := services.Provider("web", nil)
		for range 2 {
			one, err := web.Pick(ctx)
			must(t, err)
			for _, payload := range []map[string]string{one.Payload, registered.Instance().Payload} {
				if payload["zone"] != "a" {
					t.Errorf("got %v, want zone a", payload)
				}
				payload["zone"] = "changed"
			}
		}
	})
}

// An implicit parent, or a znode that was created without data, has no value.
// One that was written has a value, even an empty one.
func TestEmptyParentHasNoValue(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, path := range []string{"/above/a/b", "/made"} {
			_, err := s.Create(ctx, path, nil, zk.Persistent|zk.Parents)
			must(t, err)
		}
		for _, path := range []string{"/above", "/above/a", "/made"} {
			v := recipes.NewValue[settings](s, path)
			v.Default.Workers = 4
			x, st, err := v.Get(ctx)
			must(t, err)
			if x.Workers != 4 {
				t.Errorf("%s is %+v, want 4 workers", path, x)
			}
			must(t, v.SetIf(ctx, settings{Workers: 5}, st))
			x, err = v.Update(ctx, func(x settings) (settings, error) { x.Workers++; return x, nil })
			if x.Workers != 6 || err != nil {
				t.Errorf("%s became %+v, %v, want 6 workers", path, x, err)
			}
		}
		_, err := s.Create(ctx, "/gates/north", nil, zk.Persistent|zk.Parents)
		must(t, err)
		if n, err := recipes.NewLatch(s, "/gates", 3).CountDown(ctx); n != 2 || err != nil {
			t.Errorf("got %d, %v, want 2", n, err)
		}
		text := recipes.NewValue[string](s, "/text")
		text.Default = "default"
		for _, set := range []func() error{
			func() error { return text.Set(ctx, "") },
			func() error { return text.SetIf(ctx, "", zk.Stat{}) },
			func() error { _, err := text.Update(ctx, func(string) (string, error) { return "", nil }); return err },
		} {
			must(t, set())
			_, err = s.Create(ctx, "/text/below", nil, zk.Persistent)
			must(t, err)
			if x, _, err := text.Get(ctx); x != "" || err != nil {
				t.Errorf("what was set to nothing is %q, %v, want an empty string", x, err)
			}
			must(t, s.DeleteTree(ctx, "/text"))
		}
		plans := recipes.NewModel[string](s, "/tenants/{tenant}/plan")
		must(t, plans.Put(ctx, "/tenants/a/plan", "free"))
		_, err = s.Create(ctx, "/tenants/b/plan/old", nil, zk.Persistent|zk.Parents)
		must(t, err)
		_, _, err = plans.Get(ctx, "/tenants/b/plan")
		wants(t, err, zk.ErrNoNode)
		for item, err := range plans.All(ctx) {
			if item.Path != "/tenants/a/plan" || err != nil {
				t.Errorf("got %+v, %v, want /tenants/a/plan", item, err)
			}
		}
	})
}

// A program that knows fewer fields than a newer one leaves the others as they
// are.
func TestUpdateKeepsUnknownFields(t *testing.T) {
	type inner struct {
		A int `json:"a,omitempty"`
	}
	type old struct {
		Workers int `json:"workers"`
		Inner   inner
		Labels  map[string]int `json:"labels"`
	}
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, row := range []struct{ before, after string }{
			{`{"workers":1,"new":{"x":[1,2.50]},"Inner":{"a":1,"b":"<2>"},"labels":{"gone":1,"stays":2}}`,
				`{"Inner":{"b":"\u003c2\u003e"},"labels":{"stays":3},"new":{"x":[1,2.50]},"workers":2}`},
			{`{"WORKERS":1}`, `{"workers":2,"Inner":{},"labels":{"stays":1}}`},
			{`{}`, `{"workers":1,"Inner":{},"labels":{"stays":1}}`},
		} {
			must(t, recipes.NewValue[string](s, "/app").Set(ctx, row.before))
			_, err := recipes.NewValue[old](s, "/app").Update(ctx, func(x old) (old, error) {
				x.Workers++
				x.Inner.A = 0
				if x.Labels == nil {
					x.Labels = map[string]int{}
				}
				x.Labels["stays"]++
				delete(x.Labels, "gone")
				return x, nil
			})
			must(t, err)
			if now, _, _ := s.GetString(ctx, "/app"); now != row.after {
				t.Errorf("%s became\n%s, want\n%s", row.before, now, row.after)
			}
		}
	})
}

// A Live survives expiries, and keeps the last good value if the data cannot be
// decoded.
func TestLiveFollowsValue(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		v, far := recipes.NewValue[settings](source(ctx, c.Member(0)), "/app/conf"), recipes.NewValue[settings](source(ctx, c.Member(1)), "/app/conf")
		v.Default = settings{Workers: 4, Hosts: []string{"a"}}
		some, stop := context.WithCancel(ctx)
		live, err := v.Live(some)
		must(t, err)
		live.Get().Hosts[0] = "changed"
		is := func(workers int, bad bool) {
			t.Helper()
			eventually(t, fmt.Sprint("it is not ", workers), func() bool { return live.Get().Workers == workers && (live.Err() != nil) == bad })
		}
		is(4, false)
		if live.Get().Hosts[0] != "a" {
			t.Error("a change to Get's result has reached the value, want a copy")
		}
		changed := live.Changed()
		must(t, far.Set(ctx, settings{Workers: 5}))
		soon(t, "nobody is told", changed)
		is(5, false)
		_, err = session(t, ctx, c.Member(1)).Set(ctx, "/app/conf", []byte("nonsense"), zk.AnyVersion)
		must(t, err)
		is(5, true)
		late, err := v.Live(some) // undecodable at startup: it gets an error, and may continue with the default
		if _, bad := errors.AsType[*recipes.DecodeError](err); !bad || late.Get().Workers != 4 || late.Err() == nil {
			t.Errorf("got %+v, %v, want the default of 4 workers, and a DecodeError", late, err)
		}
		must(t, far.Set(ctx, settings{Workers: 6}))
		is(6, false)
		eventually(t, "the late one does not follow", func() bool { return late.Get().Workers == 6 && late.Err() == nil })
		expire(t, ctx, c, 0)
		must(t, far.Set(ctx, settings{Workers: 7}))
		is(7, false)
		stop()
		synctest.Wait()
		is(7, true) // the value stays, and Err says that it is no longer followed
	})
}

type poolSettings struct{ Workers int }

var errNoWorkers = errors.New("no workers")

func validPool(s zk.SessionSource) *recipes.Value[poolSettings] {
	return recipes.NewValue[poolSettings](s, "/pool").ValidateWith(func(p poolSettings) error {
		if p.Workers < 1 {
			return errNoWorkers
		}
		return nil
	})
}

// An invalid value is neither written nor returned, and Update can repair one
// that another client has stored.
func TestValueValidation(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		v := validPool(sc.s[0])
		_, _, err := v.Get(ctx)
		wants(t, err, errNoWorkers) // Default is invalid
		must(t, v.Set(ctx, poolSettings{4}))
		_, at, err := v.Get(ctx)
		must(t, err)
		wants(t, v.Set(ctx, poolSettings{}), zk.ErrBadArguments, errNoWorkers)
		wants(t, v.SetIf(ctx, poolSettings{}, at), zk.ErrBadArguments, errNoWorkers)
		_, err = v.Update(ctx, func(poolSettings) (poolSettings, error) { return poolSettings{}, nil })
		wants(t, err, zk.ErrBadArguments, errNoWorkers)
		if got, now, err := v.Get(ctx); err != nil || got.Workers != 4 || now.Mzxid != at.Mzxid {
			t.Fatalf("after refused writes: %v, %v, want 4 workers, and no write", got, err)
		}

		_, err = sc.s[0].Set(ctx, "/pool", []byte(`{"Workers":-1,"Zone":"a"}`), zk.AnyVersion)
		must(t, err)
		_, _, err = v.Get(ctx)
		if _, ok := errors.AsType[*recipes.DecodeError](err); !ok || !errors.Is(err, errNoWorkers) {
			t.Fatalf("an invalid stored value: %v, want a DecodeError that wraps %v", err, errNoWorkers)
		}
		_, err = v.Update(ctx, func(p poolSettings) (poolSettings, error) { return poolSettings{-p.Workers}, nil })
		must(t, err)
		if got, _, err := sc.s[0].GetString(ctx, "/pool"); err != nil || got != `{"Workers":1,"Zone":"a"}` {
			t.Errorf("repaired: %s, %v, want 1 worker in zone a", got, err)
		}
	})
}
