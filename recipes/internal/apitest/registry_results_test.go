// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

var errCall = errors.New("the call has failed")

// caller calls the instances "0", "1" and so on with Do.
type caller struct {
	*recipes.Provider[struct{}]
	t      *testing.T
	ctx    context.Context
	offers []*recipes.Registration[struct{}]
}

func newCaller(t *testing.T, ctx context.Context, c *zktest.Cluster, instances int) *caller {
	r := recipes.NewRegistry[struct{}](session(t, ctx, c.Member(0)), "/r")
	x := &caller{Provider: r.Provider("web", nil), t: t, ctx: ctx}
	t.Cleanup(x.Close)
	for i := range instances {
		k, err := r.Register(ctx, recipes.Instance[struct{}]{Name: "web", ID: fmt.Sprint(i), Enabled: true})
		must(t, err)
		x.offers = append(x.offers, k)
	}
	return x
}

// call makes n calls with a pause after each, and returns how many each instance got.
// Do must refuse none.
func (x *caller) call(n int, pause time.Duration, fails func(id string) bool) map[string]int {
	x.t.Helper()
	got := map[string]int{}
	for range n {
		want := errors.New("no call")
		err := x.Do(x.ctx, func(_ context.Context, in recipes.Instance[struct{}]) error {
			got[in.ID]++
			want = nil
			if fails(in.ID) {
				want = errCall
			}
			return want
		})
		if err != want { //nolint:errorlint // Do must not wrap it
			x.t.Fatalf("got %v, want %v", err, want)
		}
		time.Sleep(pause)
	}
	return got
}

func noCallFails(string) bool    { return false }
func everyCallFails(string) bool { return true }

func TestFewErrorsLeaveTheLoadSpread(t *testing.T) {
	for _, rate := range []int{10, 100, 1000} {
		for _, percent := range []float64{1, 5} {
			t.Run(fmt.Sprint(rate, " a second, ", percent, " percent"), func(t *testing.T) {
				bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					x, chance := newCaller(t, ctx, c, 5), rand.New(rand.NewPCG(1, 2))
					for range testsize.Pick(2, 20) {
						got := x.call(5*rate, time.Second/time.Duration(rate), func(string) bool { return chance.Float64() < percent/100 })
						if slices.Max(slices.Collect(maps.Values(got))) > 2*rate {
							t.Fatalf("the calls went to %v, want at most %d each", got, 2*rate)
						}
					}
				})
			})
		}
	}
}

func TestDoSkipsAnInstanceThatBeginsToFail(t *testing.T) {
	for name, row := range map[string]struct {
		threshold    int
		pause, takes time.Duration // between two calls; a call that fails
		every, want  int           // which of its calls fail; how many do
		updates      bool
		alone        bool // no other instance has had an error
	}{
		"dead":              {every: 1, want: 5},
		"dead, few calls":   {every: 1, pause: time.Second, want: 2},
		"hung":              {every: 1, takes: 5 * time.Second, want: 2},
		"half":              {every: 2, want: 14},
		"half, and updated": {every: 2, updates: true, want: 14},
		"a quarter":         {every: 4, want: 14},
		"a tenth, alone":    {every: 10, alone: true, want: 4},
		"Threshold 1":       {threshold: 1, every: 1, want: 1},
		"Threshold 8":       {threshold: 8, every: 1, want: 8},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				x := newCaller(t, ctx, c, 3)
				x.Threshold = row.threshold
				x.call(300, 0, noCallFails)
				if !row.alone {
					x.NoteResult(x.offers[1].Instance(), errCall)
				}
				calls, failed, n := 0, 0, 300
				if row.pause > 0 {
					n = 25 // within Window
				}
				x.call(n, row.pause, func(id string) bool {
					if id != "0" {
						return false
					}
					calls++
					if row.updates {
						must(t, x.offers[0].Update(ctx, recipes.Instance[struct{}]{Enabled: true, Port: calls}))
					}
					if calls%row.every != 0 {
						return false
					}
					failed++
					time.Sleep(row.takes)
					return true
				})
				if failed != row.want {
					t.Errorf("%d calls failed, want %d", failed, row.want)
				}
			})
		})
	}
}

// A program may check its instances' health beside its calls.
func TestNoSuccessOutweighsNoteError(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		x := newCaller(t, ctx, c, 2)
		for range 2 {
			x.call(100, 0, noCallFails)
			x.NoteError(x.offers[0].Instance())
		}
		if got := x.call(10, 0, noCallFails); got["0"] != 0 {
			t.Errorf("the calls went to %v, want none for 0", got)
		}
	})
}

func TestDoGoesOnWhileAllInstancesFail(t *testing.T) {
	var log logged
	bubble(t, 1, logTo(&log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		x := newCaller(t, ctx, c, 3)
		x.call(100, time.Millisecond, everyCallFails)
		wants(t, failureOf(x.Pick(ctx)), recipes.ErrNoInstance)
		if n := log.Count("keeps failing"); n != 1 || !log.Has(errCall.Error()) {
			t.Errorf("%d warnings, want one with the call's error", n)
		}

		// The first to answer again must not get all calls, and stray errors keep none out.
		if got := x.call(600, 0, noCallFails); len(got) != 3 {
			t.Errorf("the calls went to %v, want all three", got)
		}
		for range 31 {
			for _, k := range x.offers {
				x.NoteResult(k.Instance(), errCall)
				for range 19 {
					x.NoteResult(k.Instance(), nil)
				}
			}
			time.Sleep(time.Second)
		}
		if got := x.call(6, 0, noCallFails); !maps.Equal(got, map[string]int{"0": 2, "1": 2, "2": 2}) {
			t.Errorf("the calls went to %v, want two each", got)
		}
		must(t, failureOf(x.Pick(ctx)))
	})
}

func TestDoSkipsAnInstanceThatStaysDeadAfterAnOutage(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		x := newCaller(t, ctx, c, 3)
		x.call(100, time.Millisecond, noCallFails)
		x.call(100, time.Millisecond, everyCallFails)
		x.call(1, time.Millisecond, noCallFails) // Until a success, chance picks the instance.
		if got := x.call(600, time.Millisecond, func(id string) bool { return id == "0" }); got["0"] > 5 || min(got["1"], got["2"]) < 290 {
			t.Errorf("the calls went to %v, want a handful for 0, and the rest spread", got)
		}
	})
}

func TestNewPayloadTypeIsIgnoredOrLoggedOnce(t *testing.T) {
	var log logged
	bubble(t, 1, logTo(&log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		k, err := recipes.NewRegistry[string](s, "/r").Offer(ctx, "web", "a:80", "east")
		must(t, err)
		if list, err := recipes.NewRegistry[struct{}](s, "/r").Instances(ctx, "web"); err != nil || len(list) != 1 {
			t.Errorf("got %v, %v, want one instance", list, err)
		}
		r := recipes.NewRegistry[int](s, "/r")
		p := r.Provider("web", nil)
		defer p.Close()
		for i, read := range []func(){
			func() { wants(t, failureOf(p.Pick(ctx)), recipes.ErrNoInstance) },
			func() { must(t, failureOf(r.Instances(ctx, "web"))) },
		} {
			for port := range 3 {
				must(t, k.Update(ctx, recipes.Instance[string]{Port: port, Enabled: true}))
				read()
			}
			if n := log.Count("/r/web/" + k.Instance().ID); n != i+1 {
				t.Errorf("%d warnings, want %d", n, i+1)
			}
		}
	})
}

// To skip more than a fifth could overload the rest.
func TestFewErrorsEjectAtMostAFifthOfTheInstances(t *testing.T) {
	for _, row := range []struct {
		instances, bad int
		skipped        bool
	}{{10, 2, true}, {15, 3, true}, {9, 2, false}, {10, 3, false}, {6, 2, false}, {12, 4, false}, {12, 6, false}} {
		t.Run(fmt.Sprint(row.bad, " of ", row.instances), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				x, calls, bad := newCaller(t, ctx, c, row.instances), map[string]int{}, map[string]bool{}
				for i := range row.bad {
					bad[fmt.Sprint(i)] = true
				}
				x.call(100*row.instances, 0, func(id string) bool {
					calls[id]++
					return bad[id] && calls[id]%10 == 0
				})
				for id, n := range calls {
					if skipped := bad[id] && row.skipped; skipped && n != 40 || !skipped && n < 100 {
						t.Errorf("instance %s got %d calls, want 40 if it is skipped, and else at least 100", id, n)
					}
				}
			})
		})
	}
}

// A batch that skips the items that fail must lose only those of the outage.
func TestDoFailsNoCallAfterAnOutage(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		x := newCaller(t, ctx, c, 3)
		x.call(30, 20*time.Millisecond, noCallFails)
		x.call(25, 200*time.Millisecond, everyCallFails)
		if got := x.call(30, 0, noCallFails); len(got) != 3 {
			t.Errorf("the calls went to %v, want all three", got)
		}
	})
}
