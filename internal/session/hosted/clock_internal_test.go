// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
)

func applyStamp(r *Replica, now int64) {
	r.Update(func(l Locked) {
		l.State().Advance(state.Stamp{Now: now})
		l.Stamped(time.Now())
		l.StampIsRecent()
	})
}

func timeOf(t *testing.T, r *Replica) time.Time {
	t.Helper()
	now, known := r.Time()
	if !known {
		t.Fatal("the time is unknown, want it known")
	}
	return now
}

func TestReplayedStampsDoNotTellTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewReplica()
		if now, ok := r.ContinuedStamp(); ok {
			t.Errorf("an empty replica has the stamp %d, want none", now)
		}
		yesterday := state.New()
		yesterday.Advance(state.Stamp{Now: time.Now().Add(-24 * time.Hour).UnixMilli()})
		r.Update(func(l Locked) { l.Replace(yesterday) })
		r.HeardTime(0)
		if now, known := r.Time(); known {
			t.Errorf("the time is %v after an old snapshot, want it unknown", now)
		}
		r.HeardTime(time.Now().UnixMilli())
		if lag := time.Since(timeOf(t, r)); lag != 0 {
			t.Errorf("the time is behind by %v after a poll, want 0", lag)
		}
	})
}

// What a member learns just after an outage may be from before it (E9).
func TestOutageDoesNotSetTimeBack(t *testing.T) {
	for name, outage := range map[string]func(r *Replica, before int64){
		"a poll without a time, then an old entry": func(r *Replica, before int64) {
			r.HeardTime(before)
			time.Sleep(time.Minute)
			r.HeardTime(0)
			applyStamp(r, before)
		},
		"the first new leader fails too": func(r *Replica, before int64) {
			r.HeardTime(before)
			time.Sleep(time.Minute)
			r.HeardTime(0)
			time.Sleep(time.Minute)
			r.HeardTime(0)
			applyStamp(r, before)
		},
		"an old snapshot": func(r *Replica, before int64) {
			time.Sleep(time.Minute)
			st := state.New()
			st.Advance(state.Stamp{Now: before})
			r.Update(func(l Locked) { l.Replace(st) })
		},
		"an old poll, on a member that catches up": func(r *Replica, before int64) {
			time.Sleep(time.Hour)
			applyStamp(r, before)
			poll := time.Now().UnixMilli()
			r.HeardTime(poll)
			time.Sleep(time.Minute)
			r.HeardTime(poll)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, before := NewReplica(), time.Now().UnixMilli()
				applyStamp(r, before)
				outage(r, before)
				if lag := time.Since(timeOf(t, r)); lag != 0 {
					t.Errorf("the time is behind by %v, want 0", lag)
				}
			})
		})
	}
}

// A member whose clock is fast does not run away from the leader's time (E9).
func TestTimeWaitsForASlowerLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, now := NewReplica(), time.Now().UnixMilli()
		for range 100 {
			time.Sleep(time.Second)
			now += 900
			r.HeardTime(now)
			applyStamp(r, now)
		}
		if ahead := timeOf(t, r).UnixMilli() - now; ahead != 100 {
			t.Errorf("the time is ahead by %d ms, want the 100 of the last second", ahead)
		}
	})
}
