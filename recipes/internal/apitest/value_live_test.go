// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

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

func TestLiveWarnsWhenADeadlineEndsIt(t *testing.T) {
	log := &logged{}
	onScene(t, logTo(log), func(t *testing.T, ctx context.Context, sc *scene) {
		startup, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		live, err := recipes.NewValue[int](sc.s[0], "/n").Live(startup)
		must(t, err)
		<-live.Changed()
		wants(t, live.Err(), context.DeadlineExceeded)
		synctest.Wait()
		if !log.Has("its context had a deadline") {
			t.Errorf("log: %s, want a warning about the deadline", log.String())
		}
	})
}

// opaqueAccount has the shape of a protobuf message of the Opaque API.
type opaqueAccount struct {
	encoded bool // bookkeeping, in which equal messages differ
	cents   *int `protobuf:"varint,1,opt,name=cents"`
}

func (*opaqueAccount) ProtoMessage() {}

type accountCodec struct{}

func (accountCodec) Encode(a *opaqueAccount) ([]byte, error) {
	return []byte(strconv.Itoa(*a.cents)), nil
}

func (accountCodec) Decode(data []byte) (*opaqueAccount, error) {
	cents, err := strconv.Atoi(string(data))
	return &opaqueAccount{encoded: true, cents: &cents}, err
}

func TestEachCallerHasItsOwnOpaqueMessage(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		welcome := &opaqueAccount{cents: new(1000)}
		v := &recipes.Value[*opaqueAccount]{Session: sc.s[0], Path: "/ada", Codec: accountCodec{}, Default: welcome}
		for _, want := range []int{1000, 700} { // Default, and then a stored value
			following, stop := context.WithCancel(ctx)
			live, err := v.Live(following)
			must(t, err)
			*live.Get().cents = 1
			if got := *live.Get().cents; got != want {
				t.Errorf("Live.Get: got %d after a change of another copy, want %d", got, want)
			}
			stop()
			_, err = v.Update(ctx, func(a *opaqueAccount) (*opaqueAccount, error) {
				*a.cents -= 300
				return a, nil
			})
			must(t, err)
		}
		if *welcome.cents != 1000 {
			t.Errorf("Default has changed to %d", *welcome.cents)
		}
	})
}
