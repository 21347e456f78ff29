// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type nextRelease struct {
	Workers int
	Pool    struct{ Min, Max int }
	Limits  map[string]int
	Hosts   []struct{ Name, Zone string }
	Retry   bool `json:"retry,omitempty"`
}

func nextDefault() nextRelease {
	d := nextRelease{Workers: 4, Limits: map[string]int{"a": 1}, Retry: true}
	d.Pool.Min, d.Pool.Max = 1, 8
	d.Hosts = append(d.Hosts, struct{ Name, Zone string }{"one", "east"})
	return d
}

func TestValueMergesDefault(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		raw := recipes.NewValue[string](s, "/conf")
		v := recipes.NewValue[nextRelease](s, "/conf").ValidateWith(func(r nextRelease) error {
			if r.Pool.Max < 1 {
				return errNoWorkers
			}
			return nil
		})
		v.Default, v.MergeDefault = nextDefault(), true
		for stored, change := range map[string]func(*nextRelease){
			`{}`:                         func(*nextRelease) {},
			`{"workers":0,"Other":1}`:    func(r *nextRelease) { r.Workers = 0 },
			`{"Pool":{"Min":3}}`:         func(r *nextRelease) { r.Pool.Min = 3 },
			`{"Limits":{"b":2}}`:         func(r *nextRelease) { r.Limits["b"] = 2 },
			`{"Limits":null}`:            func(r *nextRelease) { r.Limits = nil },
			`{"Hosts":[{"Name":"two"}]}`: func(r *nextRelease) { r.Hosts[0].Name, r.Hosts[0].Zone = "two", "" },
			`{"retry":false}`:            func(r *nextRelease) { r.Retry = false },
		} {
			must(t, raw.Set(ctx, stored))
			want := nextDefault()
			change(&want)
			if got, _, err := v.Get(ctx); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %+v, %v, want %+v", stored, got, err, want)
			}
		}
		for _, stored := range []string{`{"Workers":`, `[]`, `{"Pool":1}`, `{"Pool":{"Max":0}}`} {
			must(t, raw.Set(ctx, stored))
			if _, _, err := v.Get(ctx); !errors.As(err, new(*recipes.DecodeError)) {
				t.Errorf("%s: got %v, want a DecodeError", stored, err)
			}
		}

		must(t, raw.Set(ctx, `{"Workers":2,"Other":1}`))
		following, stop := context.WithCancel(ctx)
		defer stop()
		if live, err := v.Live(following); err != nil || live.Get().Workers != 2 || live.Get().Pool.Max != 8 {
			t.Fatalf("the new release cannot start: %v, want it live with 2 workers and a pool of at most 8", err)
		}
		_, err := v.Update(ctx, func(r nextRelease) (nextRelease, error) { r.Workers += r.Pool.Max; return r, nil })
		must(t, err)
		if got, _, _ := raw.Get(ctx); !strings.Contains(got, `"Workers":10`) || !strings.Contains(got, `"Other":1`) {
			t.Errorf("updated: %s, want Workers 10 and Other 1", got)
		}

		for name, change := range map[string]func(*nextRelease){
			"retry":    func(r *nextRelease) { r.Retry = false },
			"Limits.a": func(r *nextRelease) { clear(r.Limits) },
		} {
			x := nextDefault()
			change(&x)
			if err := v.Set(ctx, x); !errors.Is(err, zk.ErrBadArguments) || !strings.Contains(err.Error(), name) {
				t.Errorf("a value without %s: %v, want ErrBadArguments that names it", name, err)
			}
		}
		raw.MergeDefault = true
		_, _, err = raw.Get(ctx)
		wants(t, err, zk.ErrBadArguments)
		wants(t, raw.Set(ctx, "x"), zk.ErrBadArguments)
	})
}

func TestMergeDefaultComparesMapKeysExactly(t *testing.T) {
	type config struct {
		Units map[string]struct{ Size, Digits int }
		Any   any
	}
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		raw, v := recipes.NewValue[string](sc.s[0], "/conf"), recipes.NewValue[config](sc.s[0], "/conf")
		v.MergeDefault = true
		v.Default = config{map[string]struct{ Size, Digits int }{"m": {1, 2}, "k": {3, 4}}, map[string]any{"eu": "a"}}
		must(t, raw.Set(ctx, `{"UNITS":{"M":{"Size":9},"k":{"SIZE":0}},"any":{"EU":"b"}}`))
		got, _, err := v.Get(ctx)
		if want := "{map[M:{9 0} k:{0 4} m:{1 2}] map[EU:b eu:a]}"; fmt.Sprint(got) != want || err != nil {
			t.Errorf("got %v, %v, want %s", got, err, want)
		}
		delete(got.Units, "m")
		wants(t, v.Set(ctx, got), zk.ErrBadArguments)
	})
}

func TestLiveLogsThatDefaultIsBack(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := source(ctx, c.Member(0)).Session(ctx)
		must(t, err)
		v := recipes.NewValue[int](s, "/conf")
		v.Default = 4
		following, stop := context.WithCancel(ctx)
		defer stop()
		live, err := v.Live(following)
		must(t, err)
		must(t, v.Set(ctx, 5))
		eventually(t, "not followed", func() bool { return live.Get() == 5 })
		if log.Has("using the default") {
			t.Errorf("before the deletion: %s, want no mention of the default", log.String())
		}
		must(t, s.Delete(ctx, "/conf", zk.AnyVersion))
		eventually(t, "the default is not back", func() bool { return live.Get() == 4 })
		if !log.Has("using the default") || !log.Has("path=/conf") {
			t.Errorf("log: %s, want \"using the default\" and path=/conf", log.String())
		}
	})
}
