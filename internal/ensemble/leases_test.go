// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/transport/memnet"
)

// sessions opens many at once.
func (m *member) sessions(t *testing.T, n int, timeout time.Duration) (ids []state.SessionID) {
	t.Helper()
	raw := state.AppendRequest(nil, &state.Request{Kind: state.ReqOpen, Timeout: timeout.Milliseconds()})
	calls := make([]*Call, n)
	for i := range calls {
		calls[i] = NewCall(raw)
		if err := m.Writes.Enqueue(t.Context(), calls[i], true); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range calls {
		<-c.Done
		ids = append(ids, c.Out.ID)
	}
	return ids
}

func (m *member) expired(l *leadership, now time.Time) (list []state.Request) {
	m.plainMachine.ReadAny(func(st *state.State) { list = l.leases.Expired(st, now, l.term) })
	return list
}

func (m *member) renew(l *leadership, ids []state.SessionID, now time.Time) (rejected []state.SessionID) {
	m.plainMachine.ReadAny(func(st *state.State) { rejected = l.leases.Renew(st, ids, now) })
	return rejected
}

// When many sessions fall silent at once, a limited number expire at a time. A
// session whose expiry was proposed is never renewed, and is proposed again if
// that request was lost. Ended sessions are forgotten.
func TestMassExpiryIsSpreadOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		m := alone(t, Config{})
		l := m.leadership.Load()
		ids := m.sessions(t, lease.MaxExpiries+100, timeout)
		now := time.Now()
		m.plainMachine.ReadAny(func(st *state.State) { l.leases.Grant(st, now) })
		if list := m.expired(l, now.Add(timeout)); len(list) != 0 {
			t.Errorf("%d sessions expire before their timeout, want 0", len(list))
		}
		first := m.expired(l, now.Add(timeout+1))
		if q := first[0]; len(first) != lease.MaxExpiries || q.Kind != state.ReqExpire || q.Session != ids[0] || q.AttachZxid == 0 || q.Term != l.term {
			t.Errorf("of %d sessions %d are chosen, with %+v; want %d, the first an expiry of %v in term %d", len(ids), len(first), q, lease.MaxExpiries, ids[0], l.term)
		}
		if refused := m.renew(l, ids, now); len(refused) != lease.MaxExpiries || !slices.Equal(refused, ids[:lease.MaxExpiries]) {
			t.Errorf("%d are refused, want the first %d", len(refused), lease.MaxExpiries)
		}
		if more := m.expired(l, now.Add(timeout+1)); len(more) != 100 {
			t.Errorf("%d more are chosen, want 100", len(more))
		}
		if more := m.expired(l, now.Add(timeout+1+4*lease.Tick)); len(more) != 0 {
			t.Errorf("%d are chosen again at once, want 0", len(more))
		}
		if n := m.stats.Expired.Load(); n != 0 {
			t.Errorf("%d have expired, want 0", n)
		}
		time.Sleep(timeout + 20*lease.Tick) // the queue does not take all of them at once
		if n := m.stats.Expired.Load(); n != int64(len(ids)) {
			t.Errorf("%d have expired, want %d", n, int64(len(ids)))
		}
	})
}

// A member that leads again in the same term remembers the expiries that it has
// proposed (D28).
func TestSameTermRemembersExpiries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		m := alone(t, Config{})
		l := m.leadership.Load()
		id := m.session(t, timeout)
		m.renew(l, []state.SessionID{id}, time.Now())
		m.expired(l, time.Now().Add(time.Minute))
		m.stopLeading(l)
		if m.Roles.Leading() || l.ctx.Err() == nil {
			t.Error("it still leads")
		}
		again := m.startLeading(l.term, l)
		for !m.Roles.Leading() {
			time.Sleep(time.Millisecond)
		}
		if refused, err := m.Leases.Heartbeat([]state.SessionID{id}, time.Second); err != nil || len(refused) != 1 {
			t.Errorf("in the same term %v is refused, %v; want one session", refused, err)
		}
		m.stopLeading(again)
		next := m.startLeading(l.term+1, again)
		if len(m.renew(next, []state.SessionID{id}, time.Now())) != 0 {
			t.Error("the next leadership remembers expiries of an earlier term")
		}
		<-next.ended
		if m.Roles.Leading() || next.ctx.Err() == nil {
			t.Error("the member leads in a term that has ended, want it to follow")
		}
	})
}

// A new leader acknowledges no heartbeat until it has applied the earlier log,
// because the session may have been killed (SS-11).
func TestNewLeaderKnowsWhoWasKilled(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, c *member) {
		id := b.session(t, time.Hour)
		c.plainMachine.slow.Store(int64(300 * time.Millisecond))
		if _, err := a.Writes.Request(ctx, "kill", &state.Request{Kind: state.ReqKill, Session: id}); err != nil {
			t.Fatal(err)
		}
		if err := a.Membership.Transfer(ctx, "op", "c"); err != nil || c.zxid() >= a.zxid() {
			t.Fatalf("the next leader has applied it: this tests nothing, %v", err)
		}
		refused, err := b.Leases.Heartbeat([]state.SessionID{id}, 10*time.Second)
		for err == errNotLeader || err == errNoLeader { // it is about to lead
			time.Sleep(time.Millisecond)
			refused, err = b.Leases.Heartbeat([]state.SessionID{id}, 10*time.Second)
		}
		if err != nil || len(refused) != 1 {
			t.Errorf("%v is refused, %v; want one session", refused, err)
		}
	})
}

// A new leader that is slow to apply the earlier log keeps leading, and expires
// sessions once it has caught up.
func TestSlowNewLeaderExpiresSessions(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, c *member) {
		const timeout, late = 5 * time.Second, 5 * proposer.ResendAfter
		id := b.session(t, timeout)
		c.plainMachine.slow.Store(int64(late))
		err := a.write(ctx, "/x")
		synctest.Wait() // c has begun with it
		if err := errors.Join(err, a.Membership.Transfer(ctx, "op", "c")); err != nil {
			t.Fatal(err)
		}
		c.plainMachine.slow.Store(0)
		began := time.Now()
		if err := a.plainMachine.Wait(ctx, a.Life.done(), func(st *state.State) bool { return st.Session(id) == nil }); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); !c.Roles.Leading() || took < late+timeout-100*time.Millisecond || took > late+timeout+lease.Tick {
			t.Errorf("it expires after %v; want about %v, with c leading", took, late+timeout)
		}
	})
}

// A leadership that has ended acknowledges nothing, even if its member leads
// again (D28).
func TestFormerLeadershipExtendsNoLease(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		ids := []state.SessionID{b.session(t, time.Hour)}
		former := a.leadership.Load()
		if refused, err := a.Leases.acknowledge(ctx, former, ids, witness{}); err != nil || len(refused) != 0 {
			t.Fatalf("got %v, %v, want no session refused", refused, err)
		}
		if err := errors.Join(a.Membership.Transfer(ctx, "op", "b"), b.Membership.Transfer(ctx, "op", "a"), a.Reads.Barrier(ctx)); err != nil {
			t.Fatal(err)
		}
		if refused, err := a.Leases.acknowledge(ctx, former, ids, witness{}); err != errNotLeader {
			t.Errorf("it refuses %v, %v; want errNotLeader", refused, err)
		}
		if refused, err := a.Leases.acknowledge(ctx, a.leadership.Load(), ids, witness{}); err != nil || len(refused) != 0 {
			t.Errorf("the next one refuses %v, %v; want none", refused, err)
		}
	})
}

// An empty container is reaped at the next interval, and not at once.
func TestReapsAtIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now() // The interval begins with the leadership, before alone returns.
		m := alone(t, Config{})
		for i := range 3 {
			o := create("/t/child")
			o.Mode = state.Parents
			if out, err := m.Writes.Request(t.Context(), "create", request(o, state.Op{Kind: state.Delete, Path: o.Path})); err != nil {
				t.Fatal(out, err)
			}
			if err := m.plainMachine.Wait(t.Context(), m.Life.done(), func(st *state.State) bool { return st.Find("/t") == nil }); err != nil {
				t.Fatal(err)
			}
			if at, due := time.Since(began), time.Duration(i+1)*m.cfg.ReapInterval; at < due || at > due+time.Duration(2*i+2)*lease.Tick {
				t.Errorf("it is reaped after %v; want %v, or a few ticks later", at, due)
			}
		}
		synctest.Wait() // it is counted after it is applied
		if n := m.stats.Reaped.Load(); n != 0 {
			t.Errorf("%d are counted as TTL znodes, want 0", n)
		}
		var count atomic.Int64
		m.Leases.propose(m.leadership.Load(), state.Request{Kind: state.ReqExpire, Session: 12345, Term: m.store.Term()}, &count)
		synctest.Wait()
		if count.Load() != 0 {
			t.Error("a failed reap is counted")
		}
	})
}

// The sessions of a heartbeat are encoded as differences, and decode unchanged.
// Truncated input is an error.
func TestSessionIDsRoundTrip(t *testing.T) {
	for _, ids := range [][]state.SessionID{{}, {7}, {1, 2, 3}, {5, 5}, {9, 4, state.LocalID, 1}} {
		b := appendSessionIDs(nil, ids)
		r := codec.NewReader(b)
		if got := readSessionIDs(&r); !slices.Equal(got, ids) || r.Done() != nil {
			t.Errorf("%v are read as %v, want the same", ids, got)
		}
		r = codec.NewReader(b[:len(b)-1])
		readSessionIDs(&r)
		if r.Done() == nil {
			t.Errorf("%v are decoded although truncated", ids)
		}
	}
}

// A new leader counts timeouts from its own epoch, because its predecessor may
// have received later heartbeats.
func TestNextLeaderGrantsFullTimeouts(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		const timeout = 5 * time.Second
		id := c.session(t, timeout)
		time.Sleep(timeout - time.Second)
		network.Crash("a")
		a.Close()
		if err := c.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if err := c.plainMachine.Wait(ctx, c.Life.done(), func(st *state.State) bool { return st.Session(id) == nil }); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the follower may apply the expiry before the leader has counted it
		if took := time.Since(began); took < timeout-10*time.Millisecond || took > timeout+lease.Tick+100*time.Millisecond || b.stats.Expired.Load() != 1 {
			t.Errorf("it expires after %v, want one expiry after about %v", took, timeout)
		}
	})
}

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

// A member that learns of its new session too late opens another.
func TestLaggingMemberGetsALiveSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b, _ := three(t, t.Context(), memnet.New(1))
		b.plainMachine.slow.Store(int64(5 * time.Second))
		time.AfterFunc(time.Second, func() { b.plainMachine.slow.Store(0) })
		out, began, err := b.Leases.Begin(t.Context(), "open", &state.Request{Kind: state.ReqOpen, Timeout: 2000})
		if err != nil || time.Since(began) > time.Second {
			t.Fatalf("the lease began %v ago, want at most 1s: %v", time.Since(began), err)
		}
		if _, err := b.Leases.Renew(t.Context(), out.ID); err != nil {
			t.Error(err)
		}
	})
}

// A heartbeat keeps a session alive for its timeout from when the leader
// received it. Killed and unknown sessions are rejected. The next leader gives
// every session a full timeout (SS-7, SS-11, D28).
func TestHeartbeatsRenewSessions(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, c *member) {
		const timeout = 4 * time.Second
		live, silent, killed := b.session(t, timeout), b.session(t, timeout), b.session(t, timeout)
		there := func(id state.SessionID) (is bool) {
			b.plainMachine.ReadAny(func(st *state.State) { is = st.Session(id) != nil })
			return is
		}
		if _, err := a.Writes.Request(ctx, "kill", &state.Request{Kind: state.ReqKill, Session: killed}); err != nil { // the leader's answer: it has applied it
			t.Fatal(err)
		}
		for range 4 {
			refused, err := b.Leases.Heartbeat([]state.SessionID{live, killed}, time.Second)
			if err != nil || !slices.Equal(refused, []state.SessionID{killed}) {
				t.Fatalf("got %v, %v, want only the killed session refused", refused, err)
			}
			time.Sleep(timeout / 2)
		}
		if !there(live) || there(silent) || there(killed) {
			t.Error("the wrong sessions have ended")
		}
		if refused, err := a.Leases.Heartbeat([]state.SessionID{silent, live}, time.Second); err != nil || !slices.Equal(refused, []state.SessionID{silent}) {
			t.Errorf("got %v, %v, want only the silent session refused", refused, err)
		}
		if n := a.stats.Expired.Load(); n != 2 {
			t.Errorf("%d sessions have expired, want 2", n)
		}
		time.Sleep(timeout - time.Second)
		if err := a.Membership.Transfer(ctx, "op", "c"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(timeout - time.Second)
		if !there(live) || !c.Roles.Leading() {
			t.Error("the next leader did not give it a full timeout")
		}
		time.Sleep(time.Second + 2*lease.Tick)
		if there(live) {
			t.Error("the session did not expire")
		}
		if at, _ := c.Leases.tryRenew(live, time.Second, time.Time{}); !at.IsZero() {
			t.Error("the leader renews a session that has ended")
		}
	})
}
