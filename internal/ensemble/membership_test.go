// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// shows tells whether a member is in the configuration that another one has applied, and with a vote.
func (m *member) shows(id string) (voter, is bool) {
	m.bare.Read(func(st *state.State) { voter, is = st.Server(id) })
	return voter, is
}

// A new member asks the addresses that it was given until one answers, and is a voter or an observer as it wants. One that was stopped before
// it had its vote asks again.
func TestJoins(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		for range 2 * trailingLogs {
			if err := a.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.Snapshots.Take(); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		join := func(p plan, addrs string) (*member, *lines) {
			said := new(lines)
			p.Join, p.Transport, p.Log = strings.Fields(addrs), network.Host(p.ID), said.logger()
			return open(t, p), said
		}
		lost, says := join(plan{Config: Config{ID: "lost"}}, "nobody")
		network.Host("silent") // takes connections, and says nothing
		n, _ := join(plan{Config: Config{ID: "n"}}, "nobody silent b c")
		o, _ := join(plan{Config: Config{ID: "o", NonVoter: true}}, "b")
		o.Reads.Barrier(ctx)
		if voter, is := a.shows("o"); voter || !is || time.Since(began) > time.Second {
			t.Errorf("after %v: o is there, %t, as a voter, %t", time.Since(began), is, voter)
		}
		if says.count("WARN") != 0 {
			t.Errorf("who finds nobody says at once %s", says.b.String())
		}
		n.Reads.Barrier(ctx)
		synctest.Wait()
		if role := n.Roles.Role(); role != (RoleInfo{RoleFollower, a.Roles.Role().Term, "a"}) {
			t.Errorf("n is %+v", role)
		}
		if voter, _ := a.shows("n"); !voter || time.Since(began) < joinStagger || time.Since(began) > joinStagger+time.Second {
			t.Errorf("after %v: n has a vote, %t", time.Since(began), voter)
		}

		if sent := a.stats.SnapshotsSent.Load(); sent != 2 {
			t.Errorf("%d snapshots were sent to two new members", sent)
		}
		for _, wants := range []bool{false, true} {
			o = o.again(t, network, func(cfg *Config) { cfg.NonVoter = !wants })
			time.Sleep(2 * time.Second)
			if voter, _ := a.shows("o"); voter != wants {
				t.Errorf("o was given a vote, %t, and wants one, %t", voter, wants)
			}
		}
		if says.count(`not added to the ensemble yet" asked=nobody`) != 1 || lost.raft.LastIndex() != 0 {
			t.Errorf("who finds nobody says %s", says.b.String())
		}

		firstRelease(t, network, "old", true)
		m, _ := join(plan{Config: Config{ID: "m"}}, "old")
		<-m.done
		if e, ok := errors.AsType[*zkerr.Error](m.Life.Failure()); !ok || e.Op != "join" || e.Code != state.ErrUnimplemented {
			t.Errorf("who does not know the ensemble's format stops because of %v", m.Life.Failure())
		}
	})
}

// An observer that stays away for an hour is forgotten, but not in an earlier format, in which it could never come back.
func TestForgetsWhoMayReturn(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		o := open(t, plan{Config: Config{ID: "o", Join: []string{"a"}, Voters: 3, NonVoter: true, Transport: network.Host("o")}})
		if err := o.Reads.Barrier(ctx); err != nil {
			t.Fatal(err)
		}
		l := a.leadership.Load()
		time.Sleep(autopilot.StableAfter) // a new leader looks first
		for _, format := range []uint64{state.FormatSuccessors - 1, state.FormatSuccessors} {
			l.format.Store(format)
			a.bare.change(func() { a.bare.st.Feature = format })
			l.contacts.Forget("o")
			l.contacts.Record(time.Now().Add(-autopilot.RemoveAfter), "o", nil)
			a.pilot.reconcile(l, map[string]serverStats{"b": {}, "c": {}})
			if there := a.isServer("o"); there != (format < state.FormatSuccessors) {
				t.Errorf("in format %d it is a member: %t", format, there)
			}
		}
	}, func(p *plan) { p.Voters = 3 })
}

// Only as many members as are wanted get a vote by themselves. One that is away for long loses it to another that has been there
// for a while, and one that leaves hands it on first; who wants none gets none.
func TestVotesMove(t *testing.T) {
	said := new(lines)
	var told atomic.Value
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		join := func(id string, never bool) *member {
			m := open(t, plan{Config: Config{ID: id, Join: []string{"a"}, Voters: 3, NonVoter: never, Transport: network.Host(id)}})
			if err := m.Reads.Barrier(ctx); err != nil {
				t.Fatal(err)
			}
			return m
		}
		join("d", true)
		join("e", false)
		votes := func(when string, want ...string) {
			t.Helper()
			if got := a.voters(); !slices.Equal(got, want) {
				t.Errorf("%s: %v have a vote", when, got)
			}
		}
		votes("there are enough", "a", "b", "c")
		network.Isolate("c")
		time.Sleep(autopilot.DemoteAfter - time.Second)
		votes("one has been away for a little less than a minute", "a", "b", "c")
		time.Sleep(10 * time.Second)
		votes("it has been for more", "a", "b", "e")
		if said.count("unreachable voter demoted to observer\" member=c") != 1 {
			t.Errorf("the leader says %s", said.b.String())
		}
		network.Heal()
		time.Sleep(time.Minute)
		votes("it is back", "a", "b", "e")
		if err := a.Membership.Remove(ctx, "op", "b"); err != nil {
			t.Fatal(err)
		}
		votes("another one has left", "a", "c", "e")
		join("g", false)
		if err := a.Membership.Remove(ctx, "op", "d"); err != nil {
			t.Fatal(err)
		}
		votes("an observer has left", "a", "c", "e")
		if err := a.Membership.Add(ctx, "op", Peer{ID: arrives(t, network, "f").cfg.ID, Addr: "f", Voter: true}); err != nil {
			t.Fatal(err)
		}
		votes("somebody wants it to have one", "a", "c", "e", "f")
		if err := a.Membership.Remove(ctx, "op", "e"); err != nil {
			t.Fatal(err)
		}
		votes("there was one too many", "a", "c", "f")
		synctest.Wait()
		if want := peersOf("a c f (g)"); !slices.Equal(told.Load().([]Peer), want) {
			t.Errorf("told was %v", told.Load())
		}
		if err := errors.Join(a.Membership.Remove(ctx, "op", "g"), a.Membership.Remove(ctx, "op", "f")); err != nil {
			t.Fatal(err)
		}
		votes("nobody was there to take over", "a", "c")
	}, func(p *plan) {
		if p.Voters = 3; p.ID == "a" {
			p.Log, p.Hooks.MembersChanged = said.logger(), func(list []Peer) { told.Store(list) }
		}
	})
}

// Who leaves hands its vote to an observer whose zone has the fewest other voters, and of these to the newest: the older ones may be about to
// leave as well.
func TestWhoGetsTheVoteOfALeaver(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		leaves := func(id, joining string, want ...string) {
			t.Helper()
			for _, o := range strings.Fields(joining) {
				m := open(t, plan{Config: Config{ID: o[:1], Zone: o[1:], Join: []string{"a"}, Voters: 3, Transport: network.Host(o[:1])}})
				if err := m.Reads.Barrier(ctx); err != nil {
					t.Fatal(err)
				}
			}
			if err := a.Membership.Remove(ctx, "op", id); err != nil || !slices.Equal(a.voters(), want) {
				t.Errorf("%s leaves, and %v have a vote: %v", id, a.voters(), err)
			}
		}
		time.Sleep(2 * pollEvery) // by then the leader knows the zones
		leaves("b", "d2 e1", "a", "c", "d")
		leaves("d", "f2 g2", "a", "c", "g")
	}, func(p *plan) { p.Voters, p.Zone = 3, map[string]string{"a": "1", "b": "2", "c": "3"}[p.ID] })
}

// Who is removed learns of it at once, also if it lacks entries, and stops. If it has asked for that itself it is answered before, even if the
// first answer is lost, and waits for other changes.
func TestLeaves(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		d, e := arrives(t, network, "d"), arrives(t, network, "e")
		if err := errors.Join(a.Membership.Add(ctx, "op", Peer{ID: "d", Addr: "d", Voter: true}), a.Membership.Add(ctx, "op", Peer{ID: "e", Addr: "e", Voter: true})); err != nil {
			t.Fatal(err)
		}
		stopped := func(m *member, within time.Duration) {
			t.Helper()
			began := time.Now()
			<-m.done
			if took := time.Since(began); took > within || !errors.Is(m.Life.Failure(), state.ErrNotMember) {
				t.Errorf("%s stops %v later because of %v", m.cfg.ID, took, m.Life.Failure())
			}
		}
		network.Slow("a", "d", 200*time.Millisecond)
		for range 20 {
			if err := a.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.Membership.Remove(ctx, "op", "d"); err != nil {
			t.Fatal(err)
		}
		stopped(d, time.Second)
		if _, is := d.shows("d"); is {
			t.Error("d stops without the entry that removes it")
		}

		l := a.leadership.Load()
		l.changes.begin()
		time.AfterFunc(time.Second, l.changes.end)
		began := time.Now()
		if err := e.Membership.Leave(ctx); err != nil || time.Since(began) < time.Second || time.Since(began) > 1100*time.Millisecond || e.Life.Running("op") != nil {
			t.Errorf("after %v: %v, and it runs: %v", time.Since(began), err, e.Life.Running("op"))
		}
		if _, is := e.shows("e"); is {
			t.Error("e does not show that it has left")
		}
		stopped(e, removalGrace)

		network.Cut("a", "c")
		time.AfterFunc(4*time.Second, network.Heal)
		if err := c.Membership.Leave(ctx); err != nil {
			t.Errorf("whose answer was lost: %v", err)
		}
		stopped(c, removalGrace)

		// Who was away hears of its removal when it is back.
		g := arrives(t, network, "g")
		if err := errors.Join(a.Membership.Add(ctx, "op", Peer{ID: "g", Addr: "g"}), g.Reads.Barrier(ctx)); err != nil {
			t.Fatal(err)
		}
		network.Crash("g")
		g.Close()
		if err := a.Membership.Remove(ctx, "op", "g"); err != nil {
			t.Fatal(err)
		}
		stopped(g.crash(t, network, time.Minute), 4*followTick)

		// Who was refused its own removal waits no longer than others when somebody else removes it.
		f := arrives(t, network, "f")
		if err := errors.Join(a.Membership.Add(ctx, "op", Peer{ID: "f", Addr: "f"}), f.Reads.Barrier(ctx)); err != nil { // without an entry it would not know that it belonged to anybody
			t.Fatal(err)
		}
		l.changes.begin()
		if err := f.Membership.Remove(ctx, "op", "f"); !errors.Is(err, state.ErrReconfigInProgress) {
			t.Errorf("while another change is under way: %v", err)
		}
		l.changes.end()
		if err := a.Membership.Remove(ctx, "op", "f"); err != nil {
			t.Fatal(err)
		}
		stopped(f, removalGrace/2)
		if _, is := a.shows("c"); is || !slices.Equal(a.voters(), []string{"a", "b"}) {
			t.Errorf("%v have a vote", a.voters())
		}
	})
}

// Who lost its disk has its place again once the old one has been silent for a while, and then that one has none. Who was given the id of a
// member that runs stops (D27).
func TestReplacesLostDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		for !a.canReplace() {
			time.Sleep(pollEvery) // all members have to say that they know how, and the next entry carries it
			if err := b.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		comes := func(id, at string) *member {
			return open(t, plan{Config: Config{ID: id, Advertise: at, Join: []string{"b"}, Transport: network.Host(at)}})
		}
		stops := func(m *member, says string) {
			t.Helper()
			<-m.done
			if err := m.Life.Failure(); !errors.Is(err, state.ErrWiped) || !strings.Contains(err.Error(), says) {
				t.Errorf("it stops because of %v", err)
			}
		}
		for _, id := range []string{"a", "c"} { // who leads, and another one
			stops(comes(id, "instead of "+id), fmt.Sprintf("member %q is running, so give this one its own id", id))
		}
		network.Crash("c")
		c.Close()
		began := time.Now()
		next := comes("c", "c")
		if err := next.Reads.Barrier(ctx); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < autopilot.StableAfter-pollEvery || took > autopilot.StableAfter+2*pollEvery {
			t.Errorf("it has its place again after %v", took)
		}
		time.Sleep(time.Second)
		if voter, _ := a.shows("c"); !voter || a.peers.storageOf("c") != next.store.StorageID || next.zxid() != a.zxid() {
			t.Errorf("it has a vote, %t, and is at %v of %v", voter, next.zxid(), a.zxid())
		}
		c.plan.Transport, c.plan.Advertise = network.Host("elsewhere"), "elsewhere"
		stops(open(t, c.plan), "")
	})
}

// Nothing is kept of a member that has left, by who leads or has led: others come, and never end.
func TestForgetsWhoHasLeft(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		d := observes(t, ctx, network, a, "d")
		if err := errors.Join(a.Membership.Transfer(ctx, "op", "b"), a.write(ctx, "/x"), a.Membership.Transfer(ctx, "op", "a"), d.Reads.Barrier(ctx)); err != nil {
			t.Fatal(err)
		}
		network.Reset("a", "d")
		network.Reset("b", "d")
		time.Sleep(time.Second)
		kept := func(m *member) bool {
			m.peers.mu.Lock()
			defer m.peers.mu.Unlock()
			_, known := m.peers.known["d"]
			m.failover.mu.Lock()
			defer m.failover.mu.Unlock()
			_, lost := m.failover.lost["d"]
			return known && m == b || lost || m.peers.net.Matched("d") > 0 // a may meet it once more, to tell it
		}
		if !kept(a) || !kept(b) {
			t.Fatal("nobody knows it: this tests nothing")
		}
		if err := a.Membership.Remove(ctx, "op", "d"); err != nil {
			t.Fatal(err)
		}
		<-d.done
		time.Sleep(time.Minute)
		l := a.leadership.Load()
		_, contact := l.contacts.LastContact("d")
		if kept(a) || kept(b) || contact || l.changes.isRemoving("d") {
			t.Errorf("a keeps something, %t, as b, %t", kept(a), kept(b))
		}
	})
}

// A change shows on the member that was asked for it once that has answered, also if it hears of commits late.
func TestShows(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		arrives(t, network, "d")
		shows := func(id string, voter, is bool, err error) {
			t.Helper()
			if v, i := b.shows(id); err != nil || v != voter || i != is {
				t.Errorf("%s is a member, %t, and a voter, %t: %v", id, i, v, err)
			}
		}
		shows("d", false, true, b.Membership.Add(ctx, "op", Peer{ID: "d", Addr: "d"}))
		shows("d", true, true, b.Membership.Add(ctx, "op", Peer{ID: "d", Addr: "d", Voter: true}))
		shows("e", false, true, b.Membership.Expect(ctx, "op", Peer{ID: "e", Addr: "e"}))
		shows("e", false, false, b.Membership.Remove(ctx, "op", "e"))
		shows("d", false, false, b.Membership.Remove(ctx, "op", "d"))
	}, func(p *plan) { p.DisableCommitNotice = true })
}

// A change that cannot be made says why, and what is known of it.
func TestChangesFail(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		fails := func(what string, err error, want state.Code, maybe bool, says string) {
			t.Helper()
			if e, ok := errors.AsType[*zkerr.Error](err); !ok || e.Op != "op" || e.Code != want || e.MaybeApplied != maybe || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v", what, err)
			}
		}
		index := a.raft.LastIndex()
		evil := peer(t, network, "evil", a.peers.cluster())
		long := strings.Repeat("x", state.MaxMemberID+1)
		named := func(kind byte, id string) []byte {
			return state.AppendMember([]byte{kind}, state.Member{ID: id, Addr: "nobody"})
		}
		for name, c := range map[string]struct {
			body []byte
			want state.Code
		}{
			"join":                    {named(adminJoin, "x"), state.ErrMarshalling}, // it does not say whether as a voter
			"join, without an id":     {codec.AppendBool(named(adminJoin, ""), true), state.ErrMarshalling},
			"join, with a long one":   {codec.AppendBool(named(adminJoin, long), true), state.ErrMarshalling},
			"join, with the longest":  {codec.AppendBool(named(adminJoin, long[1:]), true), state.ErrNoQuorumForConfig},
			"expect, and more":        {append(named(adminExpect, "x"), 0), state.ErrMarshalling},
			"expect, without an id":   {named(adminExpect, ""), state.ErrMarshalling},
			"expect, with a long one": {named(adminExpect, long), state.ErrMarshalling},
			"remove":                  {[]byte{adminRemove}, state.ErrMarshalling},
			"remove, and more":        {append(codec.AppendString([]byte{adminRemove}, "c"), 0), state.ErrMarshalling},
			"transfer":                {[]byte{adminTransfer}, state.ErrMarshalling},
			"transfer, and more":      {append(codec.AppendString([]byte{adminTransfer}, "c"), 0), state.ErrMarshalling},
			"something else":          {[]byte{99}, state.ErrUnimplemented},
		} {
			for _, at := range []string{"a", "b"} { // b hands it on
				answer, err := evil.Call(ctx, at, kindAdmin, c.body)
				if err == nil {
					_, err = readResponse(answer)
				}
				if state.CodeOf(err) != c.want {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		if now := a.raft.LastIndex(); now != index {
			t.Errorf("%d entries were written", now-index)
		}
		if err := b.Membership.Expect(ctx, "op", Peer{ID: long[1:], Addr: "x"}); err != nil {
			t.Errorf("the longest id: %v", err)
		}
		index = a.raft.LastIndex()
		if err := errors.Join(b.Membership.Expect(ctx, "op", Peer{ID: long[1:], Addr: "x"}), b.Membership.Expect(ctx, "op", Peer{ID: "c", Addr: "x"}), b.Membership.Remove(ctx, "op", "nobody")); err != nil || a.raft.LastIndex() != index {
			t.Errorf("%d entries for what is so already, %v", a.raft.LastIndex()-index, err)
		}

		network.Host("silent") // takes connections, and says nothing
		began := time.Now()
		fails("who does not answer", a.Membership.Add(ctx, "op", Peer{ID: "silent", Addr: "silent"}), state.ErrNoQuorumForConfig, false, `"silent" at silent`)
		if took := time.Since(began); took != 5*time.Second {
			t.Errorf("who does not answer is waited for %v", took)
		}

		// It has the first entry of another log, of which nobody knows yet what becomes of it.
		firstRelease(t, network, "x", false)
		open(t, plan{Config: Config{ID: "d", Peers: peersOf("d x"), Transport: network.Host("d")}})
		time.Sleep(time.Second)
		fails("who has founded with others", b.Membership.Add(ctx, "op", Peer{ID: "d", Addr: "d"}), state.ErrClusterMismatch, false, `"d" has bootstrapped its own ensemble: empty its directory, and start it again`)

		// Nobody leads: the caller waits as long as it likes.
		network.Partition([]string{"a"}, []string{"b"}, []string{"c"})
		time.Sleep(5 * time.Second)
		brief, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		err := b.Membership.Remove(brief, "op", "c")
		fails("without a leader", err, state.ErrUnavailable, true, "no leader is known")
		if !errors.Is(err, context.DeadlineExceeded) || brief.Err() == nil {
			t.Errorf("it gave up by itself: %v", err)
		}
		time.AfterFunc(time.Second, b.Close)
		fails("on a member that stops", b.Membership.Remove(ctx, "op", "c"), state.ErrClosed, true, "")
		fails("on a member that has stopped", b.Membership.Remove(ctx, "op", "c"), state.ErrClosed, true, "")
	})
}

// A new leader that has yet to apply what was written before it decides nothing about the members: it does not know them.
func TestNewLeaderKnowsTheMembers(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, _, c *member) {
		c.bare.slow.Store(int64(10 * time.Second))
		if err := errors.Join(a.write(ctx, "/x"), a.Membership.Expect(ctx, "op", Peer{ID: "o", Addr: "o"}), a.Membership.Transfer(ctx, "op", "c")); err != nil {
			t.Fatal(err)
		}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := c.Membership.Remove(brief, "op", "o"); !errors.Is(err, context.DeadlineExceeded) || !c.Roles.Leading() {
			t.Errorf("it removes a member of which it does not know yet: %v", err)
		}
		if _, is := a.shows("o"); !is {
			t.Error("it is gone")
		}
		c.bare.slow.Store(0)
		if err := c.Membership.Remove(ctx, "op", "o"); err != nil || c.isServer("o") {
			t.Errorf("later: %v", err)
		}
	})
}

// A change of raft's configuration is done when it shows. If raft refuses it that is heard at once; if it cannot be committed the
// leader gives up after a while, and a leader that is none any more says so.
func TestReshape(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		l := a.leadership.Load()
		never := func(*state.State) bool { return false }
		expects := func(id string, off uint64) func(uint64) raft.IndexFuture {
			return func(since uint64) raft.IndexFuture {
				return a.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), since+off, time.Second)
			}
		}
		took := func(least, most time.Duration, change func(uint64) raft.IndexFuture, ok func(*state.State) bool) error {
			t.Helper()
			began := time.Now()
			err := a.pilot.changes.changeConfig(ctx, l, change, ok)
			if took := time.Since(began); took < least || took > most {
				t.Errorf("after %v: %v", took, err)
			}
			return err
		}
		if err := took(0, 0, expects("x", 0), func(s *state.State) bool { return s.IsServer("x") }); err != nil {
			t.Error(err)
		}
		var told state.Zxid
		if err := took(0, 0, func(since uint64) raft.IndexFuture {
			if _, err := a.Writes.Request(ctx, "clients", &state.Request{Kind: state.ReqClients, Addr: "host:1"}); err != nil {
				t.Error(err)
			}
			told = a.zxid()
			return expects("w", 0)(since)
		}, func(s *state.State) bool { return s.IsServer("w") }); err != nil {
			t.Error(err)
		}
		a.bare.Read(func(st *state.State) {
			if st.ShownAt() <= told {
				t.Error("an address that was told in between and the new configuration show under one zxid")
			}
		})
		if err := took(0, 0, expects("y", 1), never); err == nil || !strings.Contains(err.Error(), "configuration changed since") {
			t.Errorf("refused by raft: %v", err)
		}
		if err := took(10*time.Second, 10*time.Second, expects("y", 0), never); !errors.Is(err, state.ErrNoQuorumForConfig) {
			t.Errorf("it does not show: %v", err)
		}
		time.AfterFunc(time.Second, func() { a.Membership.Transfer(ctx, "op", "b") })
		if err := took(time.Second, 2*time.Second, expects("z", 0), never); !errors.Is(err, errNotLeader) {
			t.Errorf("another one leads: %v", err)
		}
	})
}

// Who cannot catch up gets no vote, and whoever asked for it hears so. If another member leads meanwhile that one goes on at once.
func TestCatchesUp(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		mute := raftnet.New(raftnet.Config{ // it answers, but not to raft
			Transport: network.Host("mute"),
			Local: func() raftnet.Identity {
				return raftnet.Identity{ID: "mute", Storage: "x", Incarnation: 7, Addr: "mute"}
			},
			Handle: func(_ context.Context, _ raftnet.Identity, kind byte, _ []byte) []byte {
				if kind == kindHealth {
					return response(nil, appendStats(nil, serverStats{format: state.NewestFormat}))
				}
				return response(nil, appendStatus(nil, bootstrap.Status{}))
			},
		})
		defer mute.Close()
		arrives(t, network, "away")
		if err := a.Membership.Add(ctx, "op", Peer{ID: "away", Addr: "away", Voter: true}); err != nil {
			t.Fatal(err)
		}
		network.Isolate("away")
		brief, cancel := context.WithTimeout(ctx, autopilot.DemoteAfter+2*pollEvery)
		defer cancel()
		err := b.Membership.Add(brief, "op", Peer{ID: "mute", Addr: "mute", Voter: true})
		if voter, is := a.shows("mute"); !errors.Is(err, state.ErrUnavailable) || brief.Err() == nil || !strings.Contains(err.Error(), `"mute" is not catching up`) || voter || !is {
			t.Errorf("it is there, %t, as a voter, %t: %v", is, voter, err)
		}
		a.bare.Read(func(st *state.State) {
			if got := st.Member("mute").Storage; got != "x" {
				t.Errorf("its storage is known as %q", got)
			}
		})
		time.Sleep(100 * time.Millisecond) // by then the leader knows that nobody waits for it any more
		if err := a.Membership.Remove(ctx, "op", "mute"); err != nil {
			t.Error(err)
		}
		if time.Sleep(2 * pollEvery); !a.isVoter("away") {
			t.Error("a member has lost its vote, and nobody has said how many there are to be")
		}

		arrives(t, network, "d")
		network.Slow("a", "d", time.Second)
		began := time.Now()
		time.AfterFunc(9*time.Second, func() { a.Membership.Transfer(ctx, "op", "b") })
		if err := a.Membership.Add(ctx, "op", Peer{ID: "d", Addr: "d", Voter: true}); err != nil {
			t.Error(err)
		}
		if voter, _ := a.shows("d"); !voter || !b.Roles.Leading() || time.Since(began) > 12*time.Second {
			t.Errorf("after %v: d has a vote, %t, and %s leads", time.Since(began), voter, a.Roles.Role().Leader)
		}
	})
}

// Who has a log is added if it is the ensemble's own, also if nobody here has heard of that member.
func TestAddsWhoHasTheLog(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		for id, c := range map[string]struct {
			cluster string
			want    state.Code
		}{"x": {a.peers.cluster(), 0}, "y": {"", state.ErrClusterMismatch}} {
			n := raftnet.New(raftnet.Config{
				Transport: network.Host(id),
				Local: func() raftnet.Identity {
					return raftnet.Identity{Cluster: c.cluster, ID: id, Storage: id, Incarnation: 7, Addr: id}
				},
				Handle: func(_ context.Context, _ raftnet.Identity, kind byte, _ []byte) []byte {
					if kind == kindHealth {
						return response(nil, appendStats(nil, serverStats{format: state.NewestFormat}))
					}
					return response(nil, appendStatus(nil, bootstrap.Status{LastIndex: 9}))
				},
			})
			defer n.Close()
			if err := a.Membership.Add(ctx, "op", Peer{ID: id, Addr: id}); state.CodeOf(err) != c.want {
				t.Errorf("of ensemble %q: %v", c.cluster, err)
			}
		}
	})
}

// What a call needs ends with it: nothing hangs on the caller's context for longer.
func TestCallsLetGo(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		arrives(t, network, "d")
		on, end := context.WithCancel(ctx)
		defer end()
		for _, m := range []*member{a, b} {
			for i, call := range []func() error{
				func() error { return m.Membership.Add(on, "op", Peer{ID: "d", Addr: "d", Voter: true}) },
				func() error { _, err := m.Membership.List(on); return err },
				func() error { return m.Membership.Transfer(on, "op", "c") },
				func() error { return m.Membership.Transfer(on, "op", "a") },
				func() error { return m.Membership.Expect(on, "op", Peer{ID: "of " + m.cfg.ID, Addr: "e"}) },
				func() error { return m.Membership.Remove(on, "op", "of "+m.cfg.ID) },
				func() error { return m.Reads.Barrier(on) },
				func() error { return m.write(on, "/x-") },
				func() error {
					r := codec.NewReader(codec.AppendString([]byte{adminRemove}, "nobody"))
					_, err := readResponse(m.Membership.handleAdmin(on, c.peers.identity(), &r))
					return err
				},
			} {
				if err := call(); err != nil {
					t.Errorf("call %d on %s: %v", i, m.cfg.ID, err)
				}
				synctest.Wait()
				if n := held(reflect.ValueOf(on)); n != 0 {
					t.Fatalf("call %d on %s leaves %d contexts", i, m.cfg.ID, n)
				}
			}
		}
	})
}

// Observers do not make up for the last voter, which stays; a list of Peers with itself alone founds at once, as none does.
func TestLastVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		network := memnet.New(1)
		began := time.Now()
		m := alone(t, Config{ID: "m", Peers: []Peer{{ID: "m", Addr: "m", Voter: true}}, Transport: network.Host("m")})
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("it serves after %v", took)
		}
		observes(t, ctx, network, m, "o")
		if err := m.Membership.Remove(ctx, "op", "m"); !errors.Is(err, state.ErrNoQuorumForConfig) || !strings.Contains(err.Error(), `"m" is the last voter`) {
			t.Errorf("to remove the last voter: %v", err)
		}
	})
}
