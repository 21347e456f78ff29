// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/measure"
	"github.com/zk/zk/transport/memnet"
)

// An outage lasts from the loss of a leader until the next leader's epoch is
// applied.
func TestElectionMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const s = time.Second
		var e Elections
		began := time.Now()
		e.start()
		type figures struct {
			since, losses                      int64
			election, catchUp, outage, leading [2]time.Duration // how many, and their sum
		}
		step := func(what string, after time.Duration, do func(), want figures) {
			t.Helper()
			time.Sleep(after)
			do()
			var got figures
			e.Read(func(since time.Time, losses int64, election, catchUp, outage, leading measure.Summary[time.Duration]) {
				if !since.IsZero() {
					got.since = int64(since.Sub(began) / s)
				}
				got.losses = losses
				for to, from := range map[*[2]time.Duration]measure.Summary[time.Duration]{&got.election: election, &got.catchUp: catchUp, &got.outage: outage, &got.leading: leading} {
					*to = [2]time.Duration{time.Duration(from.Count), from.Sum}
				}
			})
			if got != want {
				t.Errorf("%s: %+v, want %+v", what, got, want)
			}
		}
		follows := func(r Role, term uint64, leader string) func() { return func() { e.follow(RoleInfo{r, term, leader}) } }
		begun := func(term uint64) func() { return func() { e.begun(term) } }
		step("it looks for a leader", s, func() {}, figures{losses: 1})
		step("it campaigns", s, follows(RoleCandidate, 1, ""), figures{losses: 1})
		want := figures{losses: 1, election: [2]time.Duration{1, 3 * s}}
		step("it has one", s, follows(RoleFollower, 2, "b"), want)
		step("a leader whose epoch is not applied yet", s, begun(1), want)
		want.catchUp, want.outage = [2]time.Duration{1, 2 * s}, [2]time.Duration{1, 5 * s}
		step("and is now", s, begun(2), want)
		step("nothing new", s, follows(RoleFollower, 3, "b"), want)
		want.losses = 2
		step("the leader is lost", s, follows(RoleFollower, 3, ""), want)
		want.since, want.election[0], want.election[1] = 10, 2, 6*s
		step("it leads itself", 3*s, follows(RoleLeader, 4, "a"), want)
		want.outage, want.leading = [2]time.Duration{2, 9 * s}, [2]time.Duration{1, 4 * s}
		step("from here on", s, begun(4), want)
		step("and on", s, follows(RoleLeader, 4, "a"), want)
		want.since, want.losses, want.election[0] = 0, 3, 3
		step("another one is known at once", s, follows(RoleFollower, 5, "c"), want)
		want.outage, want.catchUp = [2]time.Duration{3, 10 * s}, [2]time.Duration{2, 3 * s}
		step("and begins", s, begun(5), want)
		want.losses = 4
		step("lost again", s, follows(RoleFollower, 5, ""), want)
		step("the beginning of the next one is here", s, begun(6), want)
		want.election, want.outage, want.catchUp = [2]time.Duration{4, 8 * s}, [2]time.Duration{4, 12 * s}, [2]time.Duration{3, 3 * s}
		step("before it is known", s, follows(RoleFollower, 6, "b"), want)
		step("it stops", s, follows(RoleStopped, 6, ""), want)
	})
}

// A member without a leader warns after a while, at a limited rate. It names
// the members that it cannot reach, and what is needed.
func TestLeaderlessMemberWarns(t *testing.T) {
	var text lines
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		const says = "no leader is known, so calls wait"
		time.Sleep(time.Minute)
		network.Isolate("b")
		b.Roles.awaitLeaderless(ctx)
		time.Sleep(warnAfter - 2*time.Second)
		if text.count(says) != 0 {
			t.Error("it warns at once")
		}
		time.Sleep(3 * time.Second)
		if text.count(says) != 1 || text.count("voters=\"[a b c]\"") != 1 {
			t.Errorf("it logs\n%s\nwant %q once, with the voters", text.b.String(), says)
		}
		time.Sleep(20 * time.Second)
		if n := text.count(says); n != 3 || !strings.Contains(text.b.String(), "a: ") {
			t.Errorf("it warns %d times in 21 s, want 3, with the reason for a\n%s", n, text.b.String())
		}
		network.Heal()
		time.Sleep(time.Minute)
		if n := text.count(says); n != 3 {
			t.Errorf("it warns %d times although it has a leader, want 3", n)
		}
	}, func(p *plan) {
		if p.ID == "b" {
			p.Log = text.logger()
		}
	})
}

// A write that waits for a leader is sent as soon as there is one, however long
// that took.
func TestWaitingWriteGoesAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		for range 3 {
			network.Isolate("b")
			time.Sleep(20 * time.Second)
			written := make(chan error, 1)
			go func() { written <- b.write(ctx, "/x-") }()
			time.Sleep(5 * time.Second)
			network.Heal()
			for i, changed := b.Roles.Watch(); i.Leader == ""; i, changed = b.Roles.Watch() {
				<-changed
			}
			known := time.Now()
			if err := <-written; err != nil || time.Since(known) > 20*time.Millisecond { // in which it learns what it has missed
				t.Errorf("%v after the leader was known: %v, want success within 20ms", time.Since(known), err)
			}
		}
	})
}

// A leader takes writes from before raft has its epoch, which may be committed at any
// moment then. It appends them behind the epoch.
func TestWriteWaitsBehindTheEpoch(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		time.Sleep(time.Second) // until the new ensemble's log stops growing
		synctest.Wait()
		first := a.leadership.Swap(nil)
		defer a.leadership.Store(first)
		l := newLeadership(a.node, first.clock, first.term)
		defer l.cancel()
		next, resent := a.raft.LastIndex()+1, b.stats.Redrives.Load()
		a.plainMachine.slowStamp.Store(int64(time.Millisecond))
		go l.openEpoch(nil, func() {})
		synctest.Wait()
		if err := b.write(ctx, "/x"); err != nil || b.stats.Redrives.Load() != resent {
			t.Errorf("got %v after %d resends, want success after none", err, b.stats.Redrives.Load()-resent)
		}
		var entry raft.Log
		if err := a.store.GetLog(next, &entry); err != nil || entry.Data[0] != state.CommandEpoch {
			t.Errorf("the next entry is %x, %v; want the epoch", entry.Data, err)
		}
	})
}

// A new leader may refuse a write before its epoch has begun. The write is
// resent as soon as the epoch is applied.
func TestRefusedWriteIsResentAtEpoch(t *testing.T) {
	var members atomic.Pointer[[]*member]
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		members.Store(&[]*member{a, b, c})
		for i := range 3 {
			network.Partition([]string{"a"}, []string{"b"}, []string{"c"})
			time.Sleep(20 * time.Second)
			var all sync.WaitGroup
			for _, m := range []*member{a, b, c} {
				written, term := make(chan error, 1), m.store.Term()
				go func() { written <- m.write(ctx, "/x-") }()
				all.Go(func() {
					err := m.plainMachine.Wait(ctx, m.Life.done(), func(st *state.State) bool { return st.Term > term })
					began := time.Now()
					if err := errors.Join(err, <-written); err != nil || time.Since(began) > time.Millisecond {
						t.Errorf("%s knows the next leader, and is served %v later: %v; want success within 1ms", m.cfg.ID, time.Since(began), err)
					}
				})
				time.Sleep(time.Second + time.Duration(i+7)*4*time.Millisecond) // so that each tries again at another time
			}
			network.Heal()
			all.Wait()
		}
	}, func(p *plan) {
		p.Now = func() time.Time {
			if m := members.Load(); m != nil && leaderOf(*m) == nil {
				time.Sleep(130 * time.Millisecond) // the next leader takes a moment to begin
			}
			return time.Now()
		}
	})
}

// The Led hook runs as soon as a new leader is known, and again when its epoch
// is applied, so that leases are renewed at once.
func TestLedHookFiresAtOnce(t *testing.T) {
	var last atomic.Int64
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		time.Sleep(time.Second)
		network.Latency(10*time.Millisecond, 10*time.Millisecond)
		go a.Membership.Transfer(ctx, "op", "c")
		for i, changed := b.Roles.Watch(); i.Leader != "c"; i, changed = b.Roles.Watch() {
			<-changed
		}
		synctest.Wait()
		if known := time.Now(); last.Load() != known.UnixNano() {
			t.Errorf("the hook runs %v after the new leader is known, want it at once", known.Sub(time.Unix(0, last.Load())))
		}
		term := b.store.Term()
		if err := b.plainMachine.Wait(ctx, b.Life.done(), func(st *state.State) bool { return st.Term >= term }); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if begun := time.Now(); last.Load() != begun.UnixNano() {
			t.Errorf("the hook runs %v after the epoch, want it at once", begun.Sub(time.Unix(0, last.Load())))
		}
	}, func(p *plan) {
		if p.ID == "b" {
			p.Hooks.Led = func() { last.Store(time.Now().UnixNano()) }
		}
	})
}

// Before it belongs to an ensemble, a member takes its role from its
// configuration. It does not warn of a missing leader, because it waits for
// something else.
func TestRoleBeforeJoining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		var text lines
		for want, cfg := range map[Role]Config{
			RoleFollower: {Peers: []Peer{{ID: "m", Voter: true}, {ID: "nobody", Addr: "nobody", Voter: true}}},
			RoleNonVoter: {Join: []string{"nobody"}},
		} {
			cfg.ID, cfg.Transport, cfg.Log = "m", network.Host("m"), text.logger()
			m := open(t, plan{Config: cfg})
			time.Sleep(20 * time.Second)
			if m.Roles.Role() != (RoleInfo{Role: want}) || m.sinceLeaderContact() != 1<<62 || m.Reads.Current() {
				t.Errorf("%+v, which has heard of a leader %v ago; want a %v that never has, and is not current", m.Roles.Role(), m.sinceLeaderContact(), want)
			}
			m.Close()
		}
		if text.count("no leader is known") != 0 || text.count("level=WARN") == 0 {
			t.Errorf("it logs\n%s\nwant a warning, but not that no leader is known", text.b.String())
		}
	})
}

// awaitLeaderless returns an election timeout after the leader is lost, because
// the next one is often there by then.
func TestAwaitLeaderlessAllowsOneElection(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		brief, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		began := time.Now()
		b.Roles.awaitLeaderless(brief)
		if time.Since(began) != time.Minute {
			t.Errorf("there is a leader, and it returns after %v; want 1m", time.Since(began))
		}
		lost := make(chan time.Time, 1)
		go func() {
			for i, changed := b.Roles.Watch(); i.Leader != ""; i, changed = b.Roles.Watch() {
				<-changed
			}
			lost <- time.Now()
		}()
		network.Partition([]string{"a"}, []string{"b"}, []string{"c"})
		b.Roles.awaitLeaderless(ctx)
		if late := time.Since(<-lost); late != b.cfg.Election {
			t.Errorf("it returns %v after the leader was lost, want %v", late, b.cfg.Election)
		}
		if b.sinceLeaderContact() < time.Second || b.sinceLeaderContact() > 5*time.Second {
			t.Errorf("it has heard of a leader %v ago, want 1s to 5s", b.sinceLeaderContact())
		}
		for i, changed := b.Roles.Watch(); i.Role != RoleCandidate; i, changed = b.Roles.Watch() {
			<-changed
		}
	})
}

// Followers learn of a commit at once, even if no further write follows (D13).
func TestCommitNoticeReachesFollowersAtOnce(t *testing.T) {
	const way = time.Millisecond
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		network.Latency(way, way)
		for range 5 {
			time.Sleep(time.Second)
			out, err := a.Writes.Request(ctx, "create", request(create("/x-")))
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			for _, m := range []*member{b, c} {
				if err := m.await(ctx, func(st *state.State) bool { return st.Zxid >= out.Zxid }); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(began); took > 5*way {
				t.Errorf("the followers have it after %v, want at most %v", took, 5*way)
			}
		}
	})
}

// A write waits for the disks of a majority, whether the leader's is one of them or not.
func TestWritesDoNotWaitForTheLeadersDisk(t *testing.T) {
	disk := newSlowDisk(0)
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		const slow = 200 * time.Millisecond
		disk.each.Store(int64(slow))
		began := time.Now()
		if err := b.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took >= slow || !a.Roles.Leading() {
			t.Errorf("it took %v; want less than %v, with a leading", took, slow)
		}
		disk.each.Store(0)
	}, func(p *plan) {
		if p.ID == "a" {
			p.disk = disk
		}
	})
}

// slowDisk delays each append.
type slowDisk struct {
	*raft.InmemStore
	each atomic.Int64
}

func newSlowDisk(each time.Duration) *slowDisk {
	s := &slowDisk{InmemStore: raft.NewInmemStore()}
	s.each.Store(int64(each))
	return s
}

func (s *slowDisk) StoreLogs(l []*raft.Log) error {
	time.Sleep(time.Duration(s.each.Load()))
	return s.InmemStore.StoreLogs(l)
}
