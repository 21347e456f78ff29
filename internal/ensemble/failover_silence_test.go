// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/transport/memnet"
)

// When the leader's host vanishes, writes, linearizable reads and heartbeats resume
// within 1.2 s in the median. Raft's own timeouts are random, and split the vote in
// rare cases, so the worst case has a loose bound (D17, P23).
func TestVanishedLeaderIsReplacedQuickly(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for _, voters := range []string{"a b c", "a b c d e"} {
		var waits []time.Duration
		for seed := range uint64(testsize.Pick(21, 41)) {
			synctest.Test(t, func(t *testing.T) { waits = append(waits, loseLeaderHost(t, voters, seed)) })
		}
		slices.Sort(waits)
		median, worst := waits[len(waits)/2], waits[len(waits)-1]
		t.Logf("%s: median %v, worst %v", voters, median, worst)
		if median > 1200*time.Millisecond || waits[len(waits)*2/3] > 1500*time.Millisecond || worst > 5*time.Second {
			t.Errorf("%s: calls waited for %v; want a median of at most 1.2s, two thirds within 1.5s, and all within 5s", voters, waits)
		}
	}
}

// loseLeaderHost returns how long a survivor takes to complete the calls that
// it had sent to the vanished leader.
func loseLeaderHost(t *testing.T, voters string, seed uint64) time.Duration {
	ctx, network, random := t.Context(), memnet.New(seed), rand.New(rand.NewPCG(seed, 0))
	members := several(t, ctx, network, voters)
	network.Latency(100*time.Microsecond, 2*time.Millisecond)
	m := members[1+random.IntN(len(members)-1)]
	session := m.session(t, time.Minute)
	time.Sleep(time.Second + time.Duration(random.Int64N(int64(2*time.Second))))
	network.Isolate("a")
	began := time.Now()
	results := make(chan error)
	go func() { results <- m.write(ctx, "/x") }()
	time.Sleep(800 * time.Millisecond) // so late that their own timeouts would not help
	go func() { results <- m.Reads.Barrier(ctx) }()
	go func() { _, err := m.Leases.Renew(ctx, session); results <- err }()
	if err := errors.Join(<-results, <-results, <-results); err != nil {
		t.Fatal(err)
	}
	return time.Since(began)
}

// The voter with the longest log takes over in its turn, also if raft's own timeout
// came first and its pre-vote was rejected (D17).
func TestSilenceAfterRejectedPreVote(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		term := a.store.Term()
		network.Stall("a", "b")
		if err := c.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		network.Isolate("a")
		began := time.Now()
		time.Sleep(c.cfg.Heartbeat)
		c.timer.wake()
		synctest.Wait()
		if c.raft.State() == raft.Follower {
			t.Fatal("the member is still a follower, want raft's timeout to have passed")
		}
		if err := b.write(ctx, "/y"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 1400*time.Millisecond || !c.Roles.Leading() || c.store.Term() != term+1 {
			t.Errorf("after %v %s leads in term %d, want c in term %d within 1.4s", took, b.Roles.Role().Leader, c.store.Term(), term+1)
		}
	})
}

// Abandoning a pre-vote does not count as contact with a leader.
func TestAbandonedPreVoteIsNoContact(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		network.Isolate("b")
		time.Sleep(5 * time.Second)
		before := b.raft.State()
		err := b.peers.net.AbandonPreVote(ctx, nil, b.store.Term())
		after, stale := b.raft.State(), b.sinceLeaderContact()
		if err != nil || before != raft.Candidate || after != raft.Follower || stale < 5*time.Second {
			t.Errorf("a %v became a %v that heard of a leader %v ago: %v, want a candidate to become a follower that heard of none for at least 5s", before, after, stale, err)
		}
	})
}

// On a slow link raft's timeout often passes between two heartbeats. The voter still
// takes over when the leader asks it to (D36).
func TestTransfereeAbandonsItsPreVote(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, c *member) {
		time.Sleep(time.Second) // until the new ensemble's log stops growing
		network.Stall("a", "c")
		time.Sleep(c.cfg.Heartbeat)
		c.timer.wake()
		synctest.Wait()
		before := c.raft.State()
		// These are the two steps of a request that arrives.
		err := errors.Join(c.admitRaft(a.peers.identity(), new(raft.TimeoutNowRequest)), c.peers.net.TimeoutNow(ctx, nil))
		synctest.Wait()
		if after := c.raft.State(); err != nil || before != raft.Candidate || after != raft.Leader {
			t.Errorf("a %v became a %v: %v, want a candidate to become the leader", before, after, err)
		}
	})
}

// A voter confirms a silence only when it is the caller's turn by its own
// measure, and not once it campaigns itself. Both keep votes from splitting (D17).
func TestSilenceIsConfirmedOnlyInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, network := t.Context(), memnet.New(1)
		members := several(t, ctx, network, "a b c d e")
		e := members[4]
		time.Sleep(time.Second)
		network.Isolate("e")
		leader, incarnation, term := e.peers.net.Leader()
		confirms := func(caller string) bool {
			index, lastTerm := e.store.Last()
			r := codec.NewReader(leaderDownRequest(leader, incarnation, term, lastTerm, index))
			answer, err := readResponse(e.failover.handleLeaderDown(ctx, caller, &r))
			return err == nil && answer.Bool()
		}
		time.Sleep(time.Second)
		for rank, caller := range []string{"b", "c", "d"} {
			turn := 1200*time.Millisecond + time.Duration(rank)*campaignSpacing
			yes := confirms(caller)
			if silence := time.Since(e.peers.net.LeaderHeard()); !yes || silence < turn || silence > turn+retryEvery {
				t.Errorf("it answers %s with %t after %v, want true after %v to %v", caller, yes, silence, turn, turn+retryEvery)
			}
		}
		if confirms("observer") {
			t.Error("it confirms for a member without a vote")
		}
		e.failover.campaigned.Store(term)
		if confirms("b") {
			t.Error("it confirms although it campaigns")
		}
	})
}

// A member does not blame the leader for the time of its own pause (D17).
func TestSilenceExcludesOwnPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, heard := silence{slack: time.Second}, time.Now()
		for _, step := range []struct{ after, want time.Duration }{
			{0, 0}, {1, 1}, {2, 3}, // a timer may be late
			{3, 0}, {1, 1}, {1, 2},
		} {
			s.sleep(t.Context(), min(step.after, 1)*time.Second)
			time.Sleep((step.after - 1) * time.Second)
			if got := s.measure(heard); got != step.want*time.Second {
				t.Errorf("after %v the silence is %v, want %v", time.Since(heard), got, step.want*time.Second)
			}
		}
		if got := s.measure(time.Now()); got != 0 {
			t.Errorf("the leader was heard, and the silence is %v; want 0", got)
		}
	})
}

// throttled is a transport whose dialled connections each have a limited bandwidth.
type throttled struct {
	raftnet.Transport
	perByte *atomic.Int64 // how long a byte takes to be sent
}

func (t throttled) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := t.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return throttledConn{conn, t.perByte}, nil
}

type throttledConn struct {
	net.Conn
	perByte *atomic.Int64
}

func (c throttledConn) Write(p []byte) (written int, _ error) {
	for packet := range slices.Chunk(p, 4<<10) {
		time.Sleep(time.Duration(int64(len(packet)) * c.perByte.Load()))
		n, err := c.Conn.Write(packet)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// faultRun is an ensemble whose leader, a, is healthy.
type faultRun struct {
	*testing.T
	*memnet.Network
	perByte  atomic.Int64
	disks    []*slowDisk // of the followers
	members  []*member
	minority []string // the followers that the quorum does not need
}

func (e *faultRun) write(size int) {
	op := create("/x-")
	op.Data = strings.Repeat("x", size)
	if _, err := e.members[0].Writes.Request(e.Context(), "create", request(op)); err != nil {
		e.Fatal(err)
	}
}

// pause holds the traffic of some members for 0.74 s, at different points between
// two heartbeats. Raft's lease allows a second, less the time between them.
func (e *faultRun) pause(members []*member) {
	for range 10 {
		for _, m := range members {
			e.Hold(m.cfg.ID)
		}
		time.Sleep(740 * time.Millisecond)
		for _, m := range members {
			e.Release(m.cfg.ID)
		}
		time.Sleep(10_330 * time.Millisecond) // a leader that pauses more often is degraded
	}
}

// cutMinority cuts the minority's links to all voters that could take over, so
// that the leader has no reason to hand over.
func (e *faultRun) cutMinority(cut func(id, other string)) {
	for _, id := range e.minority {
		for _, m := range e.members {
			if !slices.Contains(e.minority, m.cfg.ID) {
				cut(id, m.cfg.ID)
			}
		}
	}
	time.Sleep(5 * time.Second)
}

// None of these faults begins a new term (D17, P23).
func TestHealthyLeaderStays(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for name, fault := range map[string]func(e *faultRun){
		"the leader pauses":       func(e *faultRun) { e.pause(e.members[:1]) },
		"all pause":               func(e *faultRun) { e.pause(e.members) },
		"a minority pauses":       func(e *faultRun) { e.cutMinority(e.Stall) },
		"a minority is not heard": func(e *faultRun) { e.cutMinority(e.Cut) },
		"a minority cannot hear":  func(e *faultRun) { e.cutMinority(func(id, other string) { e.Cut(other, id) }) },
		"a minority cannot hear the leader, which cannot hand over": func(e *faultRun) {
			for _, m := range e.members {
				m.health.stopping.Store(true)
			}
			for _, id := range e.minority {
				e.Cut("a", id)
			}
			time.Sleep(10 * time.Second)
		},
		"followers are partitioned in turn": func(e *faultRun) {
			for _, m := range e.members[1:] {
				e.Stall("a", m.cfg.ID)
				time.Sleep(1500 * time.Millisecond)
				e.Heal()
				time.Sleep(2 * time.Second) // or all of the leader's links would count as bad
			}
		},
		"slow disks": func(e *faultRun) {
			for _, d := range e.disks {
				d.each.Store(int64(3 * time.Second))
			}
			e.write(1)
			e.write(1)
		},
		"a slow network": func(e *faultRun) {
			e.Latency(150*time.Millisecond, 200*time.Millisecond)
			for range 10 {
				e.write(1)
				time.Sleep(500 * time.Millisecond)
			}
		},
		"a large entry on slow links": func(e *faultRun) {
			e.perByte.Store(int64(10 * time.Microsecond))
			e.write(150 << 10)
		},
		"a snapshot on a slow link while a minority cannot hear": func(e *faultRun) {
			laggard := e.members[len(e.members)-1]
			e.Isolate(laggard.cfg.ID)
			for range 2 * trailingLogs {
				e.write(2 << 10)
			}
			if err := e.members[0].Snapshots.Take(); err != nil {
				e.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			e.perByte.Store(int64(10 * time.Microsecond))
			e.Heal()
			for !laggard.peers.net.Installing() {
				time.Sleep(retryEvery)
			}
			e.cutMinority(func(id, other string) { e.Cut(other, id) })
		},
	} {
		for voters, minority := range map[string][]string{"a b c": {"b"}, "a b c d e": {"b", "c"}} {
			t.Run(fmt.Sprint(name, "/", voters), func(t *testing.T) {
				testsize.LongUnless(t, voters == "a b c")
				synctest.Test(t, func(t *testing.T) {
					e := &faultRun{T: t, Network: memnet.New(1), minority: minority}
					e.members = several(t, t.Context(), e.Network, voters, func(p *plan) {
						p.Transport = throttled{p.Transport, &e.perByte}
						if p.ID != "a" {
							disk := newSlowDisk(0)
							p.disk, e.disks = disk, append(e.disks, disk)
						}
					})
					time.Sleep(time.Second)
					term := e.members[0].store.Term()
					fault(e)
					e.perByte.Store(0)
					e.Heal()
					time.Sleep(4 * time.Second)
					for _, m := range e.members {
						if role := m.Roles.Role(); role.Leader != "a" || role.Term != term {
							t.Errorf("%s is %+v, and was in term %d; want that term, under a", m.cfg.ID, role, term)
						}
					}
				})
			})
		}
	}
}

// A transfer of leadership takes one election, also on a slow network (D17).
func TestTransferIsNoSilence(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		network.Latency(50*time.Millisecond, 50*time.Millisecond)
		for _, to := range []*member{c, b, a} {
			time.Sleep(time.Second)
			term := a.store.Term()
			if err := a.Membership.Transfer(ctx, "op", to.cfg.ID); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			if !to.Roles.Leading() || a.store.Term() != term+1 {
				t.Errorf("after term %d: %+v, want %s to lead in the next", term, a.Roles.Role(), to.cfg.ID)
			}
		}
	})
}
