// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/transport/memnet"
)

// hosts models busy hosts: each yield, message and write to a disk waits for a lap of the run queue.
type hosts struct {
	network *memnet.Network
	members []*member
	laps    map[string]*atomic.Int64
	log     lines
}

func onHosts(t *testing.T, test func(*testing.T, *hosts)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &hosts{network: memnet.New(1), laps: map[string]*atomic.Int64{}}
		h.members = several(t, t.Context(), h.network, "a b c", func(p *plan) {
			disk := newSlowDisk(0)
			h.laps[p.ID], p.disk, p.Log = &disk.each, slowVotes{disk}, h.log.logger()
			p.Yield = func() { time.Sleep(time.Duration(disk.each.Load())) }
		})
		time.Sleep(5 * time.Second)
		test(t, h)
	})
}

func (h *hosts) burst(ids string, lap time.Duration) {
	for id := range strings.FieldsSeq(ids) {
		h.laps[id].Store(int64(lap))
	}
	for _, link := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "c"}} {
		h.network.Slow(link[0], link[1], time.Duration(h.laps[link[0]].Load()+h.laps[link[1]].Load())/2)
	}
}

func (h *hosts) checkNothingIsBlamed(t *testing.T) {
	t.Helper()
	for _, text := range []string{"slow disk", "stalled disk", "slow link", "cut link", "slow member"} {
		if n := h.log.count(text); n > 0 {
			t.Errorf("%d warnings say %q, want none", n, text)
		}
	}
}

func TestBusyHostsKeepTheirLeader(t *testing.T) {
	for _, lap := range []time.Duration{100 * time.Millisecond, 700 * time.Millisecond, 2 * time.Second} {
		onHosts(t, func(t *testing.T, h *hosts) {
			a, b := h.members[0], h.members[1]
			was, ids := a.Roles.Role(), []state.SessionID{b.session(t, time.Hour)}
			_, changed := b.Roles.Watch()
			h.burst("a b c", lap)
			for began := time.Now(); time.Since(began) < 40*time.Second; time.Sleep(time.Second) {
				if _, err := b.Leases.Heartbeat(ids, time.Second); err != nil {
					t.Fatalf("a lap of %v: a late renewal fails: %v", lap, err)
				}
				testkit.Must(t, b.write(t.Context(), "/n-"))
				measured := time.Since(began) > load.Every+slowReportLasts // a poll may come before the first sample
				if slow, err := b.SlowMembers(), b.CheckWorks(""); measured && len(slow) > 0 || err != nil {
					t.Fatalf("a lap of %v: got %v, %v; want no finding", lap, slow, err)
				}
			}
			h.burst("a b c", 0)
			time.Sleep(20 * time.Second)
			if _, same := b.Roles.Watch(); a.Roles.Role() != was || same != changed {
				t.Errorf("a lap of %v: the leader is %+v, want %+v throughout", lap, a.Roles.Role(), was)
			}
			h.checkNothingIsBlamed(t)
		})
	}
}

func TestIdleLeaderWaitsForBusyVoters(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		a := h.members[0]
		was := a.Roles.Role()
		for lap := 500 * time.Millisecond; lap <= 2*time.Second; lap *= 2 {
			h.burst("b c", lap)
			time.Sleep(10 * time.Second)
		}
		if got := a.Roles.Role(); got != was {
			t.Errorf("the leader is %+v, want %+v", got, was)
		}
		h.checkNothingIsBlamed(t)
	})
}

func TestIdleVotersDoNotWaitForABusyLeader(t *testing.T) {
	for _, lap := range []time.Duration{400 * time.Millisecond, time.Second, 2 * time.Second} {
		onHosts(t, func(t *testing.T, h *hosts) {
			h.burst("a", lap)
			time.Sleep(6 * time.Second)
			if !slices.ContainsFunc(h.members[1:], (*member).leading) {
				t.Errorf("a lap of %v: no idle voter leads after 6 s", lap)
			}
		})
	}
}

func TestLeaderThatFailsDuringABurstIsReplaced(t *testing.T) {
	for _, crashes := range []bool{true, false} {
		onHosts(t, func(t *testing.T, h *hosts) {
			a, b := h.members[0], h.members[1]
			h.burst("a b c", time.Second)
			time.Sleep(15 * time.Second)
			began, term := time.Now(), b.store.Term()
			if crashes {
				h.network.Crash("a")
				a.Close()
			} else {
				h.network.Isolate("a")
			}
			testkit.Must(t, b.write(t.Context(), "/n"))
			took := time.Since(began)
			time.Sleep(30 * time.Second)
			if terms := b.store.Term() - term; took > time.Minute || crashes && terms != 1 {
				t.Errorf("crash: %t: a write takes %v, and %d terms begin; want one election within a minute", crashes, took, terms)
			}
			h.checkNothingIsBlamed(t)
		})
	}
}

func TestBusyLeaderWithoutAQuorumStepsDown(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		a := h.members[0]
		h.burst("a b c", 4*time.Second)
		time.Sleep(20 * time.Second)
		led := a.leading()
		h.network.Isolate("a")
		time.Sleep(2 * (a.cfg.Heartbeat + load.MaxAllowance))
		if !led || a.leading() {
			t.Errorf("it leads before the partition: %t, and after it: %t; want only before", led, a.leading())
		}
	})
}

func TestRoundsOverlapOnBusyHosts(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		h.burst("a b c", time.Second)
		var took time.Duration
		for range 10 { // the first calls dial
			time.Sleep(300 * time.Millisecond)
			began := time.Now()
			testkit.Must(t, h.members[0].Reads.Barrier(t.Context()))
			took = time.Since(began)
		}
		if took != 2*time.Second {
			t.Errorf("a barrier takes %v, want the 2 s of one round", took)
		}
	})
}
