// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

func TestLoadStretchesReadinessButNoLeaseOrFreshRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, network := t.Context(), memnet.New(1)
		_, b, _ := threeMembers(t, ctx, network)
		s, err := b.Session(ctx)
		testkit.Must(t, err)
		busyFor := func(seconds int) {
			for range seconds {
				b.ensemble.Load.Raise(time.Hour)
				time.Sleep(time.Second)
			}
		}
		busyFor(1)
		lease, _ := s.lease.WatchState()
		network.Isolate(b.ID())
		busyFor(9)
		if err := b.Health(ctx).Ready; err != nil {
			t.Errorf("got %v, want a ready member", err)
		}
		if s.lease.State() == lease {
			t.Error("the lease lasts for over 9 s, want it to lapse")
		}
		if _, _, err := s.Get(ctx, "/", Fresh(8*time.Second)); !errors.Is(err, ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		busyFor(34)
		if b.Health(ctx).Ready == nil {
			t.Error("the member is ready beyond the cap, want an error")
		}
	})
}

func TestBusyHostIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m, _ := alone(t, Config{})
		m.Close() // this frees the meter for a model of a busy host
		ctx, stop := context.WithCancel(t.Context())
		go m.ensemble.Load.Run(ctx, func() { time.Sleep(time.Second) }, func() {})
		time.Sleep(maxBusyTime)
		early := m.Warnings()
		time.Sleep(maxBusyTime)
		if got := m.Warnings(); len(early) > 0 || len(got) != 1 || got[0].About != "load" {
			t.Errorf("got %v and then %v, want only a late warning about the load", early, got)
		}
		if got := m.Stats().SchedulingDelay; got != time.Second {
			t.Errorf("the delay is %v, want 1s", got)
		}
		stop()
		time.Sleep(time.Second)
	})
}

func TestWritesGoOnWhenTheirCountWraps(t *testing.T) {
	m, err := Open(t.Context(), Config{})
	testkit.Must(t, err)
	defer m.Close()
	s, err := m.Session(t.Context())
	testkit.Must(t, err)
	m.stats.Writes.Store(math.MaxInt64 - 1)
	for _, want := range []int64{math.MaxInt64, math.MinInt64} {
		_, err := s.Set(t.Context(), "/", nil, AnyVersion)
		if got := m.Stats().Writes; got != want || err != nil {
			t.Errorf("got %d, %v, want %d", got, err, want)
		}
	}
}
