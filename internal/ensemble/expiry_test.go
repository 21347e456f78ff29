// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// A stalled leader has missed heartbeats. It does not count the stall against
// any session, and leaves time for another heartbeat. A tick that is late by
// less than the margin is no stall (SS-7, P11).
func TestStalledLeaderExpiresNobody(t *testing.T) {
	const (
		timeout = 3 * time.Second // so the margin is 300 ms
		before  = 2900 * time.Millisecond
		tick    = lease.Tick
	)
	for _, c := range []struct {
		gap  time.Duration // between two ticks, the second one just before the session is to expire
		want time.Duration // when it expires instead, counted from its last heartbeat
	}{
		{tick, timeout},
		{tick + 300*time.Millisecond, timeout},
		{tick + 301*time.Millisecond, before + timeout/3 + 300*time.Millisecond},
		{2 * time.Second, timeout + 2*time.Second},
		{time.Hour, before + timeout},
	} {
		t.Run(fmt.Sprint(c.gap), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				a, b, _ := three(t, ctx, memnet.New(1))
				l := a.leadership.Load()
				expired := func(id state.SessionID) {
					t.Helper()
					if err := b.plainMachine.Wait(ctx, b.Life.done(), func(st *state.State) bool { return st.Session(id) == nil }); err != nil {
						t.Fatal(err)
					}
				}
				heartbeat := func(id state.SessionID) time.Time {
					t.Helper()
					if refused, err := b.Leases.Heartbeat([]state.SessionID{id}, time.Second); err != nil || len(refused) > 0 {
						t.Fatalf("got %v, %v, want no session refused", refused, err)
					}
					return time.Now()
				}
				id := b.session(t, timeout)
				began := heartbeat(id)
				time.Sleep(before)
				a.Leases.expireSessions(l, time.Now().Add(-c.gap), time.Now())
				expired(id)
				if took := time.Since(began); took < c.want || took > c.want+lease.Tick {
					t.Errorf("it expired after %v, not %v", took, c.want)
				}

				// A live session survives, because its next heartbeat comes in
				// time.
				if c.want == timeout {
					return
				}
				id = b.session(t, timeout)
				heartbeat(id)
				time.Sleep(before)
				a.Leases.expireSessions(l, time.Now().Add(-c.gap), time.Now())
				heard := heartbeat(id)
				expired(id)
				if took := time.Since(heard); took < timeout || took > timeout+lease.Tick {
					t.Errorf("it expired %v after its heartbeat, want %v to %v", took, timeout, timeout+lease.Tick)
				}
			})
		})
	}
}
