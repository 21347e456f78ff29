// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// Time resumes from the newest timestamp in the log, applied or not. A new
// leader may have entries that it has yet to commit (D19).
func TestNewestStampIncludesUnappliedEntries(t *testing.T) {
	m := unstarted(t)
	if fresh, err := m.store.Fresh(); !fresh || err != nil {
		t.Errorf("it has nothing, and is not fresh: %v", err)
	}
	if at := m.newestStamp(); at != 0 {
		t.Errorf("newest timestamp of an empty log: %d, want 0", at)
	}
	entry := func(index uint64, kind raft.LogType, now int64) *raft.Log {
		return &raft.Log{Index: index, Term: 1, Type: kind, Data: []byte{1}, Extensions: state.AppendStamp(nil, state.Stamp{Now: now, Format: 1})}
	}
	if err := m.store.StoreLogs([]*raft.Log{entry(1, raft.LogCommand, 500), entry(2, raft.LogCommand, 700), entry(3, raft.LogNoop, 900)}); err != nil {
		t.Fatal(err)
	}
	if fresh, err := m.store.Fresh(); fresh || err != nil {
		t.Errorf("it is fresh, and has a log: %v", err)
	}
	if at := m.newestStamp(); at != 700 {
		t.Errorf("newest timestamp of the log: %d, want 700", at)
	}
	m.plainMachine.st.Now = 800
	if at := m.newestStamp(); at != 800 {
		t.Errorf("newest timestamp when the state is ahead: %d, want 800", at)
	}
}

// A leader's clock advances by itself, follows the voters, and ignores a single
// one of them (D19).
func TestLeaderClockFollowsQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		now := time.Now().UnixMilli()
		for name, c := range map[string]struct {
			answers map[string]serverStats
			goal    int64
			ok      bool
		}{
			"no other clock":      {nil, 0, false},
			"one that is unknown": {map[string]serverStats{"b": {}}, 0, false},
			"one that is behind":  {map[string]serverStats{"b": {clock: now - 5000, received: time.Now()}}, now - 5000, true},
			"heard a while ago":   {map[string]serverStats{"b": {clock: now - 5000, received: time.Now().Add(-time.Second)}}, now - 4000, true},
			"a stranger's":        {map[string]serverStats{"x": {clock: now, received: time.Now()}}, 0, false},
			"the middle one":      {map[string]serverStats{"b": {clock: now + 5000, received: time.Now()}, "c": {clock: now + 3000, received: time.Now()}}, now + 3000, true},
		} {
			if goal, ok := a.health.medianClock(c.answers); goal != c.goal || ok != c.ok {
				t.Errorf("%s: %d, %t, want %d", name, goal-now, ok, c.goal-now)
			}
		}
	})
}

// Timestamps continue from those of a restored backup. Its znodes do not age by
// the time since it was taken (D33).
func TestRestoreDoesNotAgeZnodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := unstarted(t)
		m.clock.begin(10_000)
		time.Sleep(time.Second)
		if at := m.clock.stamp(0).Now; at != 11_000 {
			t.Errorf("after a second it is %d, want 11000", at)
		}
		m.clock.raise(20_000)
		m.clock.raise(5_000)
		if at := m.clock.stamp(0).Now; at != 20_000 {
			t.Errorf("after a timestamp of 20,000 it is %d, want 20000", at)
		}
		m.Restored(9_000, 30_000)
		time.Sleep(2 * time.Second)
		if at := m.clock.stamp(0).Now; at != 32_000 {
			t.Errorf("2 s after a backup of 30,000 it is %d, want 32000", at)
		}
		m.clock.with(func(line *timeline, now int64) {
			if old, young := line.effectiveNow(now, 8_000, &state.ClockSteps{}), line.effectiveNow(now, 31_000, &state.ClockSteps{}); old != 11_000 || young != 32_000 {
				t.Errorf("effective time: %d for a znode of the backup, %d for a later one; want 11000 and 32000", old, young)
			}
		})
	})
}

// A new ensemble starts at the median of its clocks, not at its first leader's
// (D19).
func TestFirstTimestampIsMedianClock(t *testing.T) {
	off := map[string]time.Duration{"a": -time.Hour, "b": 0, "c": time.Second}
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, _, _ *member) {
		var l raft.Log
		for i := uint64(1); l.Type != raft.LogCommand || len(l.Extensions) == 0; i++ {
			if err := a.store.ReadLog(i, &l); err != nil {
				t.Fatal(err)
			}
		}
		if st, err := state.ReadStamp(l.Extensions); err != nil || time.Since(time.UnixMilli(st.Now)).Abs() > 2*time.Second {
			t.Errorf("the first timestamp is %v behind, %v; want at most 2s", time.Since(time.UnixMilli(st.Now)), err)
		}
	}, func(p *plan) { p.Now = func() time.Time { return time.Now().Add(off[p.ID]) } })
}

// Timestamps follow the median of the voters' clocks under any leader, and
// never go back (D19).
func TestTimestampsFollowMedianClock(t *testing.T) {
	off := map[string]time.Duration{"a": 24 * time.Hour, "b": time.Minute, "c": 0}
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		last := int64(0)
		for _, to := range []string{"a", "b", "c", "a"} {
			if err := b.Membership.Transfer(ctx, "op", to); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * pollEvery)
			if err := b.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
			b.plainMachine.ReadAny(func(st *state.State) {
				if ahead := st.Now - time.Now().UnixMilli(); st.Now < last || ahead > 62_000 {
					t.Errorf("%s leads, and time is %d ms ahead; it was %d and is %d; want it not to go back, and at most 62000 ms ahead", to, ahead, last, st.Now)
				}
				last = st.Now
			})
		}
	}, func(p *plan) { p.Now = func() time.Time { return time.Now().Add(off[p.ID]) } })
}

// The next leader might not make the jump, and a member's time never goes back (D19).
func TestMembersHearOfAJumpOnlyOnceItIsCommitted(t *testing.T) {
	var off atomic.Int64
	inBubble(t, func(t *testing.T, _ context.Context, _ *memnet.Network, a, b, _ *member) {
		wantHeard := func(want bool) {
			t.Helper()
			time.Sleep(3 * pollEvery)
			for _, m := range []*member{a, b} {
				if got := time.Until(time.UnixMilli(m.plainMachine.heard.Load())) > time.Minute; got != want {
					t.Errorf("%s has heard of the jump: %t, want %t", m.cfg.ID, got, want)
				}
			}
		}
		a.plainMachine.slow.Store(int64(4 * pollEvery))
		off.Store(int64(time.Hour))
		wantHeard(false)
		a.plainMachine.slow.Store(0)
		time.Sleep(2 * pollEvery)
		wantHeard(true)
	}, func(p *plan) { p.Now = func() time.Time { return time.Now().Add(time.Duration(off.Load())) } })
}
