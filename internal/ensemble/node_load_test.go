// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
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

// awaitSuccessor cuts the leader off. It returns the next one, and how long that has taken.
func (h *hosts) awaitSuccessor() (id string, took time.Duration) {
	h.network.Isolate("a")
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(10 * time.Millisecond) {
		if i := slices.IndexFunc(h.members[1:], (*member).leading); i >= 0 {
			return h.members[1+i].cfg.ID, time.Since(began)
		}
	}
	return "", time.Minute
}

func TestIdleVoterReplacesASilentLeaderBesideABusyOne(t *testing.T) {
	for busy, idle := range map[string]string{"b": "c", "c": "b"} {
		onHosts(t, func(t *testing.T, h *hosts) {
			h.burst(busy, 500*time.Millisecond)
			time.Sleep(5 * time.Second)
			id, took := h.awaitSuccessor()
			if id != idle || took > 7*time.Second {
				t.Errorf("%q leads after %v, want the idle voter %s within 7 s", id, took, idle)
			}
		})
	}
}

// The question takes longer than the allowance for the voter's last known delay lasts.
func TestIdleVoterWaitsForTheAnswerOfABusyOne(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		h.burst("b", 500*time.Millisecond)
		time.Sleep(5 * time.Second)
		h.laps["b"].Store(int64(900 * time.Millisecond))
		if id, took := h.awaitSuccessor(); id != "c" || took > 9*time.Second {
			t.Errorf("%q leads after %v, want the idle voter c within 9 s", id, took)
		}
	})
}

func TestOnePauseOfPeersDoesNotStretchTimeouts(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		c := h.members[2]
		h.burst("a b", 900*time.Millisecond)
		time.Sleep(load.Every) // each begins one sample
		h.burst("a b", 0)
		for range 15 {
			time.Sleep(100 * time.Millisecond)
			if got := c.node.load.Allowance(); got != 0 {
				t.Fatalf("the allowance of the third voter is %v, want 0", got)
			}
		}
		if _, took := h.awaitSuccessor(); took > 2*time.Second {
			t.Errorf("a failover takes %v, want at most 2 s", took)
		}
	})
}

// Raft's own timeouts are random, and split the vote in rare cases. So the median counts.
func TestLeaderThatFailsDuringABurstIsReplaced(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for crashes, limit := range map[bool]time.Duration{true: 25 * time.Second, false: 35 * time.Second} {
		var waits []time.Duration
		for range 5 {
			onHosts(t, func(t *testing.T, h *hosts) { waits = append(waits, h.loseBusyLeader(t, crashes)) })
		}
		if slices.Sort(waits); waits[2] > limit {
			t.Errorf("crash: %t: a write takes %v, want a median of at most %v, which is one election", crashes, waits, limit)
		}
	}
}

// loseBusyLeader returns how long the next write takes.
func (h *hosts) loseBusyLeader(t *testing.T, crashes bool) time.Duration {
	a, b := h.members[0], h.members[1]
	h.burst("a b c", time.Second)
	time.Sleep(15 * time.Second)
	began := time.Now()
	if crashes {
		h.network.Crash("a")
		a.Close()
	} else {
		h.network.Isolate("a")
	}
	testkit.Must(t, b.write(t.Context(), "/n"))
	took, term := time.Since(began), b.store.Term()
	time.Sleep(30 * time.Second)
	if got := b.store.Term(); got != term {
		t.Errorf("crash: %t: the term is %d, want the successor to keep %d", crashes, got, term)
	}
	h.checkNothingIsBlamed(t)
	return took
}

func TestBusyCandidateRefusesARivalsPreVote(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		b := h.members[1]
		h.burst("a b c", time.Second)
		time.Sleep(15 * time.Second)
		h.network.Isolate("b")
		time.Sleep(3 * time.Second) // the leader's last requests arrive
		log := b.node.logEnd()
		check := func(when, rival string, index uint64, want error) {
			t.Helper()
			q := &raft.RequestPreVoteRequest{LastLogIndex: index, LastLogTerm: log.term}
			if got := b.failover.admitPreVote(rival, q); !errors.Is(got, want) {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		if !b.failover.campaign(t.Context(), b.store.Term(), func() bool { return true }) {
			t.Fatal("b does not campaign")
		}
		time.Sleep(4 * time.Second)
		check("while it asks for votes", "c", log.index, errBacksAnother)
		time.Sleep(5 * time.Second)
		check("after the time for a vote", "c", log.index, nil)
		check("a second rival", "a", log.index, errBacksAnother)
		check("a second rival with a newer log", "a", log.index+1, nil)
	})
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

// Both followers notice a crash at once, and the busy one answers late. No lap is a multiple
// of a tick: a question and an answer would then arrive at one instant, and may cost an election.
func TestBusyAndIdleVoterDoNotSplitTheVote(t *testing.T) {
	for _, busy := range []string{"b", "c"} {
		for _, lap := range testsize.Pick([]time.Duration{200}, []time.Duration{100, 200, 300, 530, 700}) {
			onHosts(t, func(t *testing.T, h *hosts) {
				h.burst(busy, lap*time.Millisecond)
				time.Sleep(5 * time.Second)
				want := h.members[0].node.store.Term() + 1
				h.members[0].Close()
				time.Sleep(30 * lap * time.Millisecond)
				for _, m := range h.members[1:] {
					if got := m.node.store.Term(); got != want || m.node.leader() == "" {
						t.Errorf("%s at %d ms: %s has term %d and leader %q, want one in term %d",
							busy, lap, m.cfg.ID, got, m.node.leader(), want)
					}
				}
			})
		}
	}
}
