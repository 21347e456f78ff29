// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/transport/memnet"
)

// A call that gives up says what its member waits for, which peers it has
// asked, and what each has responded.
func TestCanceledCallExplainsWait(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		hears := func(m *member, patience time.Duration, parts ...string) {
			t.Helper()
			brief, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			err := m.Reads.Barrier(brief)
			for _, part := range parts {
				if !strings.Contains(fmt.Sprint(err), part) {
					t.Errorf("%s gets %v, which lacks %q", m.cfg.ID, err, part)
				}
			}
		}
		start := func(id string, cfg Config) *member {
			cfg.ID, cfg.Transport = id, network.Host(id)
			return open(t, plan{Config: cfg})
		}
		hears(start("lost", Config{Join: []string{"nowhere"}}), 2*time.Second, "not added to the ensemble yet; asked: nowhere", "connection refused")
		hears(start("x", Config{Peers: peersOf("x y")}), 2*time.Second, "start them; silent: [y]", "y: dial y")
		hears(start("y", Config{Peers: peersOf("x y z")}), 2*time.Second, "members have different Peers; give all of them the same list; here: x, y, z; differ: [x: x, y]")

		c.plainMachine.slow.Store(int64(100 * time.Millisecond))
		for i := range 2 * maxLag {
			if err := a.write(ctx, fmt.Sprint("/n", i)); err != nil {
				t.Fatal(err)
			}
		}
		hears(c, time.Second, "this member is catching up: it has applied ")
		c.plainMachine.slow.Store(0)

		network.Isolate("b")
		network.Isolate("c")
		time.Sleep(10 * time.Second)
		hears(start("new", Config{Join: []string{"a"}}), 2*time.Second, "not added to the ensemble yet; asked: a", "no leader is known; b: ", "; c: ")
	})
}

// Two new instances were given the same id by mistake. No instance bootstraps
// an ensemble in which both could vote. All log the duplicate, and proceed once
// one of the two has stopped.
func TestDuplicateIDPreventsBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, addrs := memnet.New(1), new(atomic.Pointer[[]string])
		addrs.Store(&[]string{"a", "b", "b2", "c"})
		find := func(context.Context) ([]string, error) { return *addrs.Load(), nil }
		var members []*member
		var said []*lines
		for _, at := range []string{"a", "b", "b2", "c"} {
			log := new(lines)
			said = append(said, log)
			members = append(members, open(t, plan{Config: Config{ID: at[:1], Advertise: at, Voters: 3, Discover: find, Transport: network.Host(at), Log: log.logger()}}))
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		for i, m := range members {
			if m.raft.LastIndex() != 0 || said[i].count(`another instance has the id \"b\" too, give each its own`) == 0 {
				t.Errorf("%s is at index %d, and logs %s; want index 0, and a warning of the shared id", m.cfg.Advertise, m.raft.LastIndex(), said[i].b.String())
			}
		}
		members[2].Close()
		addrs.Store(&[]string{"a", "b", "c"})
		requireOneEnsemble(t, members[0], members[1], members[3])
	})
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
