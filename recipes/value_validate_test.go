// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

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
// that another client has stored (VAL-S3).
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

// Live keeps the last good value, logs to the member's logger, and says when it
// no longer follows (VAL-S3).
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
		if !log.has("keeping the last good one") || !log.has("no workers") || log.has("no longer followed") {
			t.Errorf("log: %s, want \"keeping the last good one\" and \"no workers\", but not \"no longer followed\"", &log.text)
		}
	})
}
