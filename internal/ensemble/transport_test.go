// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"maps"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/transport/memnet"
)

// sender records, by address, the commit index that a member has sent, and how
// many requests.
type sender struct {
	raftnet.Transport
	mu    sync.Mutex
	told  map[string]uint64
	times map[string]int
}

func newSender(t raftnet.Transport) *sender {
	return &sender{Transport: t, told: map[string]uint64{}, times: map[string]int{}}
}

func (s *sender) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := s.Transport.Dial(ctx, addr)
	return &sending{c, s, addr}, err
}

func (s *sender) committed() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.told)
}

type sending struct {
	net.Conn
	s  *sender
	to string
}

func (c *sending) Write(b []byte) (int, error) {
	if len(b) > 5 && b[4] == 0xf0 { // an AppendEntries: protocol, term, previous index and term, commit index
		r, index := codec.NewReader(b[5:]), uint64(0)
		for range 5 {
			index = r.Uvarint()
		}
		c.s.mu.Lock()
		c.s.told[c.to] = max(c.s.told[c.to], index)
		c.s.times[c.to]++
		c.s.mu.Unlock()
	}
	return c.Conn.Write(b)
}

// lateDisk delays each append.
type lateDisk struct {
	*raft.InmemStore
	takes time.Duration
}

func (d *lateDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(d.takes)
	return d.InmemStore.StoreLogs(logs)
}

// trip is how long a message takes.
const trip = time.Millisecond

// rarely bounds how often an entry may be sent after others have committed it.
// Raft has one request in flight per follower.
const rarely = 2

// noticeEnsemble opens an ensemble of a, which leads, b and c. Each message
// takes a trip.
func noticeEnsemble(t *testing.T, change func(*plan)) []*member {
	t.Helper()
	network := memnet.New(1)
	a, b, c := three(t, t.Context(), network, change)
	network.Latency(trip, trip)
	if err := a.write(t.Context(), "/first"); err != nil { // from now on there are enough connections
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	return []*member{a, b, c}
}

// When a write returns on the leader, its commit notice is on the way to all
// others, even if only one of their disks has the entry (D13).
func TestCommitNoticePrecedesResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *sender
		a := noticeEnsemble(t, func(p *plan) {
			switch p.ID {
			case "a":
				s = newSender(p.Transport)
				p.Transport = s
			case "c":
				p.disk = &lateDisk{raft.NewInmemStore(), 20 * trip}
			}
		})[0]
		late := 0
		for i := range 20 {
			time.Sleep(100 * trip)
			c := NewCall(state.AppendRequest(nil, request(create(fmt.Sprint("/", i)))))
			var told map[string]uint64
			var last uint64
			c.After = func(state.Outcome, error) { told, last = s.committed(), a.raft.LastIndex() }
			if _, err := a.Writes.Submit(t.Context(), "create", "", c, nil); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			for _, id := range []string{"b", "c"} {
				if told[id] != last {
					t.Logf("write %d, entry %d, is acknowledged, and %s was sent the commit index %d", i, last, id, told[id])
					late++
				}
			}
		}
		if late > rarely {
			t.Errorf("the commit notice is late %d times of 40, want at most %d", late, rarely)
		}
	})
}

// Each second brings four heartbeats, the rounds of the members' barriers, and a poll.
func TestIdleMembersGetFewRequests(t *testing.T) {
	var s *sender
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		addObserver(t, ctx, network, a, "o")
		time.Sleep(time.Minute)
		s.mu.Lock()
		defer s.mu.Unlock()
		if voter, observer := s.times["b"]/60, s.times["o"]/60; min(voter, observer) < 4 || voter > 9 || observer > 6 {
			t.Errorf("a voter gets %d requests a second, and an observer %d; want 4 to 9, and 4 to 6", voter, observer)
		}
	}, func(p *plan) {
		if p.ID == "a" {
			s = newSender(p.Transport)
			p.Transport = s
		}
	})
}

// A client that hears of an acknowledged write by a message finds it on every
// member. That holds whichever member wrote it, and however slow one disk is.
func TestAcknowledgedWriteIsVisibleEverywhere(t *testing.T) {
	for slow := range 3 {
		synctest.Test(t, func(t *testing.T) {
			members := noticeEnsemble(t, func(p *plan) {
				if p.ID == string(rune('a'+slow)) {
					p.disk = &lateDisk{raft.NewInmemStore(), 20 * trip}
				}
			})
			late := 0
			for i := range 30 {
				time.Sleep(100 * trip)
				by, path := members[i%3], fmt.Sprint("/", i)
				out, err := by.Writes.Request(t.Context(), "create", request(create(path)))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(trip + trip/10)
				for _, m := range members {
					m.plainMachine.ReadAny(func(st *state.State) {
						if st.Zxid < out.Zxid {
							t.Logf("the disk of %c is slow: %s has acknowledged a write that %s lacks a message later", 'a'+slow, by.cfg.ID, m.cfg.ID)
							late++
						}
					})
				}
			}
			if late > rarely {
				t.Errorf("%d of 90 reads are stale, want at most %d", late, rarely)
			}
		})
	}
}

// A read that arrives just after the commit notice sees the write, unless
// applying it takes too long. Then that read stops waiting, and later ones do
// not wait at all.
func TestCatchUpWaitsBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := noticeEnsemble(t, func(*plan) {})
		a, b := members[0], members[1]
		catchUp := func(what string, want time.Duration) {
			t.Helper()
			began := time.Now()
			b.Reads.CatchUp(t.Context())
			if took := time.Since(began).Round(maxCatchUp / 10); took != want {
				t.Errorf("%s: it takes %v, not %v", what, took, want)
			}
		}
		catchUp("nothing is new", 0)
		for _, c := range []struct {
			what         string
			slow, answer time.Duration
			has          bool
		}{
			{"it is about to be applied", maxCatchUp / 4, maxCatchUp / 2, true}, // slow before the change and after it
			{"it takes long to apply", 4 * maxCatchUp, maxCatchUp, false},
		} {
			var out state.Outcome
			for late := 0; late == 0 || late <= rarely && b.leaderCommit.Load() < a.raft.LastIndex(); late++ {
				time.Sleep(time.Second)
				b.plainMachine.slow.Store(int64(c.slow))
				var err error
				if out, err = a.Writes.Request(t.Context(), "create", request(create("/x-"))); err != nil {
					t.Fatal(err)
				}
				time.Sleep(trip + time.Microsecond)
			}
			catchUp(c.what, c.answer)
			b.plainMachine.ReadAny(func(st *state.State) {
				if has := st.Zxid >= out.Zxid; has != c.has {
					t.Errorf("%s: the write is visible: %v, want %v", c.what, has, c.has)
				}
			})
		}
		catchUp("an earlier read has timed out", 0)
	})
}

// A member that lacks thousands of small entries gets them in a few messages.
func TestSmallEntriesAreSentTogether(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	var s *sender
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		const entries = 2000
		network.Cut("a", "c")
		network.Cut("b", "c")
		for range entries {
			if err := a.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		sent := func() int {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.times["c"]
		}
		before := sent()
		network.Heal()
		for c.raft.LastIndex() < a.raft.LastIndex() {
			time.Sleep(trip)
		}
		if n := sent() - before; n > entries/50 {
			t.Errorf("c gets %d entries in %d messages, want at most %d", entries, n, entries/50)
		}
	}, func(p *plan) {
		if p.ID == "a" {
			s = newSender(p.Transport)
			p.Transport = s
		}
	})
}

// Near voters commit more than maxAppendSmall entries in each round trip of a distant one.
func TestRequestsGrowOnlyOnALinkThatTakesThem(t *testing.T) {
	testsize.SkipByDefault(t, "it makes thousands of writes")
	const distant, entries = 150 * time.Millisecond, 16 * maxAppendSmall
	for name, rate := range map[string]int{"wide": 0, "narrow": 16 << 10} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, _, _ *member) {
				network.Slow("a", "c", distant/2)
				network.Narrow("a", "c", rate)
				time.Sleep(time.Second)
				write, has, largest := setRoot(t, a, 100), a.peers.net.Matched("c"), uint64(0)
				// The leader may hand over because of the narrow link.
				for i := 0; i < entries || has < 3*maxAppendSmall && a.Roles.Leading(); i++ {
					if i < entries {
						testkit.Must(t, write())
					}
					time.Sleep(distant / (2 * maxAppendSmall))
					now := a.peers.net.Matched("c")
					has, largest = now, max(largest, max(now, has)-has)
				}
				time.Sleep(2 * distant)
				if lacks := a.raft.LastIndex() - a.peers.net.Matched("c"); rate == 0 && lacks > 0 {
					t.Errorf("it lacks %d entries two round trips after the last, want none", lacks)
				}
				if rate > 0 && largest > maxAppendSmall {
					t.Errorf("got a request with %d entries, want at most %d", largest, maxAppendSmall)
				}
			})
		})
	}
}

// Under load a distant member always lacks more than maxLag entries.
func TestDistantMemberGetsAVoteUnderLoad(t *testing.T) {
	const distant = 150 * time.Millisecond
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		addObserver(t, ctx, network, a, "o")
		network.Slow("a", "o", distant/2)
		time.Sleep(time.Second)
		var writer sync.WaitGroup
		defer writer.Wait()
		ctx, stop := context.WithTimeout(ctx, 5*time.Second)
		defer stop()
		writer.Go(func() {
			for write := setRoot(t, a, 0); ctx.Err() == nil && write() == nil; {
				time.Sleep(distant / (2 * maxLag))
			}
		})
		time.Sleep(2 * distant)
		testkit.Must(t, a.Membership.Add(ctx, "op", Peer{ID: "o", Addr: "o", Voter: true}))
	})
}

// It lacks the entries of one round trip, which says nothing of its link's bandwidth.
func TestDistantMemberThatKeepsUpIsNotSlow(t *testing.T) {
	testsize.SkipByDefault(t, "it makes thousands of writes")
	const distant = 150 * time.Millisecond
	inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, _, _ *member) {
		network.Slow("a", "c", distant/2)
		time.Sleep(time.Second)
		write := setRoot(t, a, 0)
		for began := time.Now(); time.Since(began) < 3*slowLogAfter; time.Sleep(distant / (maxLag + 16)) {
			testkit.Must(t, write())
			if slow := a.health.slowMembers(); len(slow) > 0 {
				t.Fatalf("got %v after %v, want no slow member", slow, time.Since(began))
			}
		}
	})
}
