// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Live keeps the last good value, logs to the member's logger, and says when it
// no longer follows.
func TestLiveKeepsLastGood(t *testing.T) {
	log := &logged{}
	onScene(t, logTo(log), func(t *testing.T, ctx context.Context, sc *scene) {
		s := sc.s[0]
		v := validPool(s)
		must(t, v.Set(ctx, poolSettings{4}))
		following, stop := context.WithCancel(ctx)
		defer stop()
		live, err := v.Live(following)
		must(t, err)
		for _, step := range []struct {
			name    string
			do      func() error
			workers int
			err     error
		}{
			{"invalid", func() error { return recipes.NewValue[poolSettings](s, "/pool").Set(ctx, poolSettings{}) }, 4, errNoWorkers},
			{"good", func() error { return v.Set(ctx, poolSettings{5}) }, 5, nil},
			{"deleted", func() error { return s.Delete(ctx, "/pool", zk.AnyVersion) }, 5, errNoWorkers},
			{"good again", func() error { return v.Set(ctx, poolSettings{6}) }, 6, nil},
			{"stopped", func() error { stop(); return nil }, 6, context.Canceled},
		} {
			changed := live.Changed()
			must(t, step.do())
			soon(t, step.name+": no change", changed)
			if got := live.Get(); got.Workers != step.workers || !errors.Is(live.Err(), step.err) {
				t.Fatalf("%s: got %v, %v, want %d workers and %v", step.name, got, live.Err(), step.workers, step.err)
			}
		}
		if !log.Has("keeping the last good one") || !log.Has("no workers") || log.Has("no longer followed") {
			t.Errorf("log: %s, want \"keeping the last good one\" and \"no workers\", but not \"no longer followed\"", log.String())
		}
	})
}
