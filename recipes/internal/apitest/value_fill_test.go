// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/jsonmerge"
	"github.com/zk/zk/zktest"
)

// renamedFlag still reads the name that it had in an earlier release.
type renamedFlag struct{ Enabled bool }

func (f *renamedFlag) UnmarshalJSON(b []byte) error {
	var stored struct{ Disabled bool }
	err := json.Unmarshal(b, &stored)
	f.Enabled = !stored.Disabled
	return err
}

func TestValueFillsInOnlyFieldsThatJSONAlwaysWrites(t *testing.T) {
	type limit struct{ Max, Burst int }
	type common struct{ Region string }
	type config struct {
		common
		Workers int    `json:"workers,string"`
		Signups bool   `json:",omitempty"`
		Quota   limit  `json:",omitzero"`
		Pool    limit  `json:",omitempty"` // has no effect on a struct
		Cache   *limit `json:",omitempty"`
		Limits  map[int]limit
		Hosts   []limit
		Flag    renamedFlag
	}
	always := func() config {
		return config{
			common: common{"eu"}, Workers: 4, Pool: limit{1, 2},
			Limits: map[int]limit{1: {3, 4}, 2: {5, 6}}, Hosts: []limit{{7, 8}}, Flag: renamedFlag{true},
		}
	}
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		raw, v := recipes.NewValue[string](sc.s[0], "/conf"), recipes.NewValue[config](sc.s[0], "/conf")
		v.Default = always()
		v.Default.Signups, v.Default.Quota, v.Default.Cache = true, limit{1, 1}, &limit{2, 3}
		for stored, change := range map[string]func(*config){
			"\uFEFF{}":                    func(*config) {},
			`null`:                        func(c *config) { *c = config{} },
			`{"WORKERS":"0","region":""}`: func(c *config) { c.Workers, c.Region = 0, "" },
			`{"Pool":{"Max":0}}`:          func(c *config) { c.Pool.Max = 0 },
			`{"Cache":{"Max":9}}`:         func(c *config) { c.Cache = &limit{9, 3} },
			`{"Limits":null,"Pool":null}`: func(c *config) { c.Limits, c.Pool = nil, limit{} },
			`{"Limits":{"1":{},"3":{}}}`:  func(c *config) { c.Limits = map[int]limit{1: {3, 4}, 3: {}} },
			`{"Hosts":[{"Max":1}]}`:       func(c *config) { c.Hosts = []limit{{Max: 1}} },
			`{"Flag":{"Disabled":true}}`:  func(c *config) { c.Flag.Enabled = false },
		} {
			must(t, raw.Set(ctx, stored))
			want := always()
			change(&want)
			for range 2 {
				got, _, err := v.Get(ctx)
				if err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("%s: got %+v, %v, want %+v", stored, got, err, want)
				}
				clear(got.Limits) // must not change Default
			}
		}
		chosen := config{Limits: map[int]limit{1: {}}, Flag: renamedFlag{true}}
		must(t, v.Set(ctx, chosen))
		if got, _, err := v.Get(ctx); err != nil || !reflect.DeepEqual(got, chosen) {
			t.Errorf("got %+v, %v, want %+v, which was stored", got, err, chosen)
		}
	})
}

func TestNewSettingHasItsDefaultAndIsLoggedOnce(t *testing.T) {
	type config struct{ Workers, MaxUploads, Unset int }
	jsonmerge.Warned.Forget()
	log := &logged{}
	quietBubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		must(t, recipes.NewValue[string](s, "/conf").Set(ctx, `{"Workers":6}`))
		conf := func() *recipes.Value[config] {
			return &recipes.Value[config]{Session: s, Path: "/conf", Default: config{Workers: 4, MaxUploads: 100}}
		}
		following, stop := context.WithCancel(ctx)
		defer stop()
		live, err := conf().Live(following)
		must(t, err)
		if got, want := live.Get(), (config{Workers: 6, MaxUploads: 100}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		must(t, failureOf(conf().Update(ctx, func(c config) (config, error) { c.Workers++; return c, nil })))
		holds(t, ctx, s, "/conf", `{"Workers":7,"MaxUploads":100,"Unset":0}`)
	})
	if lines := log.LinesWith("lacks fields"); len(lines) != 1 || !log.Has("path=/conf fields=MaxUploads\n") {
		t.Errorf("got the log %q, want one line with the path and MaxUploads", lines)
	}
}
