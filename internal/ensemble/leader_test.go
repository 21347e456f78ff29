// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/measure"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// The leader deletes empty containers and expired znodes, a limited number at a
// time, and reports them (DM-82, DM-83).
func TestLeaderReapsOverdueZnodes(t *testing.T) {
	var mu sync.Mutex
	var swept []string
	note := func(_ *state.Request, gone []string, _ state.Outcome) {
		mu.Lock()
		defer mu.Unlock()
		swept = append(swept, gone...)
	}
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		ops := []state.Op{create("/kept")}
		for i := range reapRound + 5 {
			o := create(fmt.Sprintf("/t%02d", i))
			o.HasTTL, o.N = true, 1000
			ops = append(ops, o)
		}
		container := create("/c/child")
		container.Mode = state.Parents
		ops = append(ops, container, state.Op{Kind: state.Delete, Path: "/c/child", Version: -1})
		out, err := b.Writes.Request(ctx, "txn", request(ops...))
		if err != nil || out.Code != 0 {
			t.Fatalf("got %v, %v, want success", out.Code, err)
		}
		time.Sleep(time.Minute + 5*lease.Tick)
		b.plainMachine.Read(func(st *state.State) {
			if n := st.Size().Znodes; st.Find("/kept") == nil || st.Find("/c") != nil || st.Find("/t00") != nil || st.Find(fmt.Sprintf("/t%02d", reapRound+4)) != nil {
				t.Errorf("%d znodes are left; want /kept, and neither /c nor those with a TTL", n)
			}
		})
		mu.Lock()
		defer mu.Unlock()
		if n := a.stats.Reaped.Load(); n != reapRound+5 || len(swept) != reapRound+6 || !slices.Contains(swept, "/c") {
			t.Errorf("%d znodes were reaped, and %d reported; want %d, and %d with /c among them", n, len(swept), reapRound+5, reapRound+6)
		}
	}, func(p *plan) { p.Hooks.Swept = note })
}

// A heartbeat keeps a session alive for its timeout from when the leader
// received it. Killed and unknown sessions are rejected. The next leader gives
// every session a full timeout (SS-7, SS-11, D28).
func TestHeartbeatsRenewSessions(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, c *member) {
		const timeout = 4 * time.Second
		live, silent, killed := b.session(t, timeout), b.session(t, timeout), b.session(t, timeout)
		there := func(id state.SessionID) (is bool) {
			b.plainMachine.Read(func(st *state.State) { is = st.Session(id) != nil })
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
			b.plainMachine.Read(func(st *state.State) {
				if ahead := st.Now - time.Now().UnixMilli(); st.Now < last || ahead > 62_000 {
					t.Errorf("%s leads, and time is %d ms ahead; it was %d and is %d; want it not to go back, and at most 62000 ms ahead", to, ahead, last, st.Now)
				}
				last = st.Now
			})
		}
	}, func(p *plan) { p.Now = func() time.Time { return time.Now().Add(off[p.ID]) } })
}

// A snapshot is taken whenever enough log has been written. It is postponed,
// with a warning, while there is no room for it.
func TestCompactionWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text lines
		var full atomic.Bool
		full.Store(true)
		told := make(chan SnapshotInfo, 10)
		m := open(t, plan{
			Config: Config{ID: "m", SnapshotBytes: 20_000, Log: text.logger(), Hooks: Hooks{SnapshotDone: func(i SnapshotInfo) { told <- i }}},
			room: func(bytes int64) error {
				if bytes < 1000 {
					t.Errorf("asked for room for %d bytes, want at least 1000", bytes)
				}
				if full.Load() {
					return errFull
				}
				return nil
			},
		})
		grow := func() {
			for range 400 {
				if err := m.write(t.Context(), "/x-"); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(2500 * time.Millisecond)
		}
		grow()
		if first, _ := m.store.FirstIndex(); first != 1 || text.count("postponed") != 1 {
			t.Errorf("the log begins at %d, %d warnings; want 1 and 1", first, text.count("postponed"))
		}
		full.Store(false)
		i := <-told
		if first, _ := m.store.FirstIndex(); first < 200 || i.Err != nil || i.Zxid != m.zxid() || i.Bytes < 1000 {
			t.Errorf("the log begins at %d, and the hook got %+v; want at least 200, and a snapshot of at least 1000 bytes at %v", first, i, m.zxid())
		}
		grow()
		if len(told) != 1 {
			t.Errorf("%d more snapshots, want 1", len(told))
		}
	})
}

// The queue is bounded. A caller that gives up before its request is in a batch
// knows that it was not applied. After that the outcome is unknown, and is
// reported later (D11, D25).
func TestCanceledSubmitReportsOutcome(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, _ *member) {
		network.Isolate("b")
		gaveUp := func(path string, late func(state.Outcome, error)) *zkerr.Error {
			t.Helper()
			brief, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := b.Writes.Submit(brief, "op", path, NewCall(state.AppendRequest(nil, request(create(path)))), late)
			e, ok := errors.AsType[*zkerr.Error](err)
			if !ok || e.Op != "op" || e.Path != path || e.Code != state.ErrUnavailable || !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("got %v, want ErrUnavailable with the operation, the path and the deadline", err)
			}
			return e
		}
		known := make(chan state.Outcome, 1)
		if e := gaveUp("/framed", func(out state.Outcome, err error) { known <- out }); !e.MaybeApplied {
			t.Errorf("in a batch: %v, want it maybe applied", e)
		}
		time.Sleep(20 * time.Second) // until calls to the others have failed
		if e := gaveUp("/queued", func(state.Outcome, error) { t.Error("a withdrawn request got a late outcome") }); e.MaybeApplied || !strings.Contains(e.Error(), "no leader is known") {
			t.Errorf("in the queue: %v; want \"no leader is known\", certainly not applied", e)
		}
		raw := make([]byte, maxRequestBytes+1)
		if err := b.Writes.Enqueue(ctx, NewCall(raw), false); !errors.Is(err, state.ErrTooLarge) {
			t.Errorf("too large: %v, want ErrTooLarge", err)
		}
		fill := func(size int) (n int) {
			for ; b.Writes.Enqueue(ctx, NewCall(make([]byte, size)), false) == nil; n++ {
			}
			return n
		}
		if n := fill(2000); n != (1<<20)/2000 {
			t.Errorf("%d requests of 2000 bytes wait, want %d", n, (1<<20)/2000)
		}
		if n := fill(0); n != 1000-(1<<20)/2000 {
			t.Errorf("%d more without any, want %d", n, 1000-(1<<20)/2000)
		}
		if err := b.Writes.Enqueue(ctx, NewCall(nil), false); !errors.Is(err, state.ErrThrottled) {
			t.Errorf("the queue is full: %v, want ErrThrottled", err)
		}
		network.Heal()
		if out := <-known; out.Code != 0 {
			t.Errorf("its outcome is %v, want success", out.Code)
		}
		b.plainMachine.Read(func(st *state.State) {
			if st.Find("/framed") == nil || st.Find("/queued") != nil {
				t.Error("the wrong one was applied")
			}
		})
		if err := errors.Join(b.write(ctx, "/after"), a.write(ctx, "/after-")); err != nil {
			t.Error(err)
		}
		network.Isolate("b")
		if n := fill(2000); n < (1<<20)/2000 { // there is room again; one more may be in a batch
			t.Errorf("later only %d requests wait, want at least %d", n, (1<<20)/2000)
		}
		network.Heal()
	})
}

// An outage lasts from the loss of a leader until the next epoch is applied.
// Its phases are measured separately.
func TestOutagesAreMeasured(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		read := func(m *member) (e struct {
			since                              time.Time
			losses                             int64
			election, catchUp, outage, leading measure.Summary[time.Duration]
		}) {
			m.stats.Elections.Read(func(since time.Time, losses int64, election, catchUp, outage, leading measure.Summary[time.Duration]) {
				e.since, e.losses, e.election, e.catchUp, e.outage, e.leading = since, losses, election, catchUp, outage, leading
			})
			return e
		}
		synctest.Wait() // the role is published concurrently with the epoch
		began := read(b)
		if began.losses != 1 || began.outage.Count != 1 || read(a).leading.Count != 1 || read(a).since.IsZero() || !began.since.IsZero() {
			t.Errorf("at the start: %+v, the leader %+v; want one loss and one outage, and one leadership, on the leader alone", began, read(a))
		}
		time.Sleep(time.Minute)
		network.Isolate("a")
		if err := errors.Join(b.write(ctx, "/x"), c.Reads.Barrier(ctx)); err != nil { // both have applied the epoch
			t.Fatal(err)
		}
		lost := time.Now()
		synctest.Wait()
		for _, m := range []*member{b, c} {
			e := read(m)
			leads := m.Roles.Role().Role == RoleLeader
			if e.losses != 2 || e.outage.Count != 2 || e.outage.Max > 5*time.Second || (e.leading.Count != 0) != leads || e.catchUp.Count != 2-e.leading.Count || e.since.IsZero() == leads {
				t.Errorf("%s, leading %t: %+v; want 2 losses and 2 outages of at most 5s, counted by role", m.cfg.ID, leads, e)
			}
		}
		time.Sleep(10 * time.Second)
		network.Heal()
		time.Sleep(10 * time.Second)
		if e := read(a); e.losses != 2 || e.outage.Max < 10*time.Second || e.outage.Max > time.Since(lost)+5*time.Second || e.leading.Count != 1 || !e.since.IsZero() {
			t.Errorf("the partitioned member: %+v; want 2 losses, an outage of at least 10s, and one leadership that is over", e)
		}
	})
}

// Leadership goes only to a voter that is reachable and has caught up.
func TestTransferNeedsReachableVoter(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		if err := b.Membership.Transfer(ctx, "op", "nobody"); !errors.Is(err, state.ErrBadArguments) {
			t.Errorf("a transfer to an unknown member: %v, want ErrBadArguments", err)
		}
		if err := b.Membership.Transfer(ctx, "op", "a"); err != nil || !a.Roles.Leading() {
			t.Errorf("a transfer to the leader: %v; want success, and it to lead still", err)
		}
		for _, to := range []*member{c, b, a} {
			err := b.Membership.Transfer(ctx, "op", to.cfg.ID)
			synctest.Wait() // b knows it, and the others are about to
			if err != nil || to.Roles.Role().Leader != to.cfg.ID {
				t.Errorf("to %s: %v, want it to lead", to.cfg.ID, err)
			}
		}
		single := alone(t, Config{})
		if err := single.Membership.Transfer(ctx, "op", ""); !errors.Is(err, state.ErrNoQuorumForConfig) {
			t.Errorf("alone: %v, want ErrNoQuorumForConfig", err)
		}
	})
}

// An empty address, or one that stands for all interfaces, cannot be dialed.
func TestWildcardAddressIsNotReachable(t *testing.T) {
	for addr, want := range map[string]bool{"": false, ":7000": false, "0.0.0.0:7000": false, "[::]:7000": false, "10.0.0.1:7000": true, "[::1]:7000": true, "a.example:7000": true, "name": true} {
		if Reachable(addr) != want {
			t.Errorf("%q: got %t, want %v", addr, !want, want)
		}
	}
}

// A member knows its role, its leader, and how long ago it last heard from a
// leader.
func TestMemberKnowsRoleAndLeader(t *testing.T) {
	var mu sync.Mutex
	told := map[RoleInfo]bool{}
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		o := openUnlisted(t, network, "o")
		if err := a.Membership.Add(ctx, "op", Peer{ID: "o", Addr: "o"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		for m, want := range map[*member]Role{a: RoleLeader, b: RoleFollower, c: RoleFollower, o: RoleNonVoter} {
			if i := m.Roles.Role(); i.Role != want || i.Leader != "a" || i.Term == 0 || m.sinceLeaderContact() > 500*time.Millisecond || !m.Reads.Current() && m != o {
				t.Errorf("%s: %+v, heard of it %v ago; want a current %v under a, heard within 500ms", m.cfg.ID, i, m.sinceLeaderContact(), want)
			}
		}
		list, err := b.Membership.List(ctx)
		if err != nil || len(list) != 4 || list[0].Role != RoleLeader || list[3].Voter || list[3].Role != RoleNonVoter || list[2].LastSeen.IsZero() || list[3].Applied == 0 {
			t.Errorf("got %+v, %v, want 4 members, the leader first and an observer last", list, err)
		}
		network.Isolate("a")
		for i, changed := b.Roles.Watch(); i.Leader == "" || i.Leader == "a"; i, changed = b.Roles.Watch() {
			<-changed
		}
		a.Roles.awaitLeaderless(ctx)
		if a.Roles.Role().Leader != "" || a.sinceLeaderContact() < time.Second {
			t.Errorf("the partitioned member has the role %+v; want no leader, for at least 1s", a.Roles.Role())
		}
		mu.Lock()
		defer mu.Unlock()
		if len(told) < 4 {
			t.Errorf("the hook got %v, want at least 4 changes", told)
		}
	}, func(p *plan) {
		p.Hooks.RoleChanged = func(i RoleInfo) {
			mu.Lock()
			defer mu.Unlock()
			told[i] = true
		}
	})
}

// An ensemble stays at the format that all its members know. It refuses a new
// member that does not know that format (D35).
func TestFormatIsAgreedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		m := alone(t, Config{Transport: network.Host("m")})
		if err := m.write(t.Context(), "/x"); err != nil {
			t.Fatal(err)
		}
		format := func() (f uint64) {
			m.plainMachine.Read(func(st *state.State) { f = st.Format })
			return f
		}
		if format() != state.NewestFormat {
			t.Errorf("alone it is at format %d, want %d", format(), state.NewestFormat)
		}
		// A peer that responds like this knows only the first format.
		old := raftnet.New(raftnet.Config{
			Transport: network.Host("old"),
			Local:     func() raftnet.Identity { return raftnet.Identity{ID: "old", Storage: "x", Incarnation: 7, Addr: "old"} },
			Handle: func(_ context.Context, _ raftnet.Identity, kind byte, _ []byte) []byte {
				if kind == kindBootstrap || kind == kindHealth {
					return response(state.ErrUnimplemented, nil)
				}
				return response(nil, nil)
			},
		})
		defer old.Close()
		if err := m.Membership.Add(t.Context(), "op", Peer{ID: "old", Addr: "old"}); !errors.Is(err, state.ErrUnimplemented) || !strings.Contains(err.Error(), `"old" supports 1`) {
			t.Errorf("got %v, want ErrUnimplemented that names the member's format", err)
		}

		// With one member of the first release, the others stay at its format,
		// and accept another such member.
		firstRelease(t, network, "x", false)
		firstRelease(t, network, "y", false)
		for _, id := range []string{"a", "b"} {
			m = open(t, plan{Config: Config{ID: id, Peers: peersOf("a b x"), Transport: network.Host(id)}})
		}
		time.Sleep(3 * pollEvery)
		if err := m.Membership.Add(t.Context(), "op", Peer{ID: "y", Addr: "y"}); err != nil || format() != 1 {
			t.Errorf("in format %d: %v, want success in format 1", format(), err)
		}
	})
}
