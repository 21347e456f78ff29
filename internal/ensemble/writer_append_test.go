// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

const farTrip = 20 * time.Millisecond

// farApart runs a test on three members that know that they are farTrip apart. Each
// message may be early or late by jitter.
func farApart(t *testing.T, jitter time.Duration, test func(t *testing.T, network *memnet.Network, a, b, c *member), change ...func(*plan)) {
	t.Helper()
	inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, b, c *member) {
		network.Latency(farTrip/2-jitter, farTrip/2+jitter)
		time.Sleep(2*tripPeriod + 3*time.Second)
		test(t, network, a, b, c)
	}, change...)
}

// timings collects how many round trips calls take.
type timings struct {
	sync.WaitGroup
	mu    sync.Mutex
	trips []float64
}

func (c *timings) measure(t *testing.T, call func() error) {
	began := time.Now()
	if err := call(); err != nil {
		t.Error(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trips = append(c.trips, float64(time.Since(began))/float64(farTrip))
}

// atRandom makes n calls, with a mean gap between their beginnings.
func (c *timings) atRandom(t *testing.T, seed uint64, n int, gap time.Duration, call func() error) {
	c.Go(func() {
		random := rand.New(rand.NewPCG(seed, 0))
		for range n {
			time.Sleep(time.Duration(random.ExpFloat64() * float64(gap)))
			c.Go(func() { c.measure(t, call) })
		}
	})
}

func (c *timings) wantMedian(t *testing.T, what string, most float64) {
	t.Helper()
	c.Wait()
	slices.Sort(c.trips)
	if got := c.trips[len(c.trips)/2]; got > most {
		t.Errorf("%s: a median of %.2f round trips, want at most %.2f", what, got, most)
	}
}

func setRoot(t *testing.T, m *member, size int) func() error {
	set := request(state.Op{Kind: state.Set, Path: "/", Data: strings.Repeat("x", size), Version: -1})
	return func() error {
		_, err := m.Writes.Request(t.Context(), "set", set)
		return err
	}
}

// A lone write takes one round trip on the leader, and two on a follower. Here they take about
// 1.5 and 2.7, and would take 2.3 and 3.6 if each waited for the batch before.
func TestRandomWritesDoNotWaitForTheBatchBefore(t *testing.T) {
	farApart(t, 0, func(t *testing.T, _ *memnet.Network, a, b, c *member) {
		var leader, followers timings
		leader.atRandom(t, 1, 300, 15*time.Millisecond, setRoot(t, a, 0))
		followers.atRandom(t, 2, 300, 15*time.Millisecond, setRoot(t, b, 0))
		followers.atRandom(t, 3, 300, 15*time.Millisecond, setRoot(t, c, 0))
		leader.wantMedian(t, "on the leader", 1.8)
		followers.wantMedian(t, "on a follower", 3.2)
	})
}

// Callers that write again at once stay in one batch, as on short links, unless they do not fit.
func TestRepeatCallersOnFarLinks(t *testing.T) {
	farApart(t, 0, func(t *testing.T, _ *memnet.Network, a, b, _ *member) {
		for _, c := range []struct {
			on            *member
			callers, size int
			most          float64
		}{{a, 8, 0, 1.1}, {b, 8, 0, 2.1}, {b, 64, 16 << 10, 3.5}} {
			var all timings
			write := setRoot(t, c.on, c.size)
			for range c.callers {
				all.Go(func() {
					for range 20 {
						time.Sleep(10 * time.Microsecond)
						all.measure(t, write)
					}
				})
			}
			all.wantMedian(t, fmt.Sprintf("%d callers on %s with %d bytes", c.callers, c.on.cfg.ID, c.size), c.most)
		}
	})
}

// With one round at a time, a read would wait for half a round on average.
func TestRandomReadsDoNotWaitForTheRoundBefore(t *testing.T) {
	farApart(t, 0, func(t *testing.T, _ *memnet.Network, a, b, _ *member) {
		for _, m := range []*member{a, b} {
			var all timings
			all.atRandom(t, 1, 1000, time.Millisecond/2, func() error { return m.Reads.Barrier(t.Context()) })
			all.wantMedian(t, "on "+m.cfg.ID, 1.2)
			if all.trips[0] < 1 {
				t.Errorf("a read on %s takes %.2f round trips, want a whole round of its own", m.cfg.ID, all.trips[0])
			}
		}
	})
}

// Rounds end with the nearer voter, and begin more often than the distant one can answer.
func TestReadsLeaveConnectionsToADistantVoter(t *testing.T) {
	farApart(t, 0, func(t *testing.T, network *memnet.Network, a, _, _ *member) {
		const distant = 6 * farTrip
		network.Slow("a", "c", (distant-farTrip)/2)
		var reads timings
		defer reads.Wait()
		reads.atRandom(t, 1, 3000, 3*time.Millisecond, func() error { return a.Reads.Barrier(t.Context()) })
		time.Sleep(8 * time.Second)
		began := time.Now()
		if _, err := a.peers.call(t.Context(), "c", kindStatus, nil); err != nil || time.Since(began) > 2*distant {
			t.Errorf("another call: %v after %v, want an answer within %v", err, time.Since(began), 2*distant)
		}
	})
}

// stream starts n sequential creates, one every few milliseconds, and calls halfway between
// two of them. It returns the errors in the order of the calls, which must be that of the answers.
// The znodes must have the next sequence numbers.
func (m *member) stream(t *testing.T, n, size int, halfway func()) (errs []error) {
	t.Helper()
	op := create("/x-")
	op.Data = strings.Repeat("x", size)
	var answers sync.WaitGroup
	created := 0
	for i := range n {
		if time.Sleep(3 * time.Millisecond); i == n/2 {
			halfway()
		}
		answers.Add(1)
		c := NewCall(state.AppendRequest(nil, request(op)))
		testkit.Must(t, m.Writes.Start(t.Context(), "create", c, func(out state.Outcome, err error) {
			defer answers.Done()
			if len(errs) != i {
				t.Errorf("call %d gets answer %d", i, len(errs))
			}
			if errs = append(errs, err); err != nil {
				return
			}
			if want := fmt.Sprintf("/x-%010d", created); out.Code != 0 || out.Steps[0].Path != want {
				t.Errorf("call %d has the outcome %+v, want %s", i, out, want)
			}
			created++
		}))
	}
	answers.Wait()
	return errs
}

// P3, P4. Only a fault makes a member send a batch again, because the leader puts those
// that overtake in order.
func TestOverlappingBatchesApplyOnceAndInOrder(t *testing.T) {
	for name, fault := range map[string]func(network *memnet.Network, a, b *member){
		"no fault":           nil,
		"broken connections": func(network *memnet.Network, _, _ *member) { network.Reset("a", "b") },
		"the leader is lost": func(network *memnet.Network, _, _ *member) { network.Isolate("a") },
		"another leads":      func(_ *memnet.Network, a, _ *member) { go a.Membership.Transfer(a.life.ctx, "op", "c") },
		"the writer leads":   func(_ *memnet.Network, a, _ *member) { go a.Membership.Transfer(a.life.ctx, "op", "b") },
	} {
		t.Run(name, func(t *testing.T) {
			farApart(t, farTrip/4, func(t *testing.T, network *memnet.Network, a, b, _ *member) {
				redrives, kept := b.stats.Redrives.Load(), 0
				errs := b.stream(t, 200, 0, func() {
					b.plainMachine.ReadAny(func(st *state.State) { kept = len(st.Origin("b").Kept) })
					if fault != nil {
						fault(network, a, b)
					}
				})
				testkit.Must(t, errors.Join(errs...))
				if kept < 2 || kept > proposer.MaxInflight {
					t.Errorf("the state keeps the results of %d batches, want 2 to %d", kept, proposer.MaxInflight)
				}
				if n := b.stats.Redrives.Load() - redrives; fault == nil && n > 0 {
					t.Errorf("%d batches were sent again, want none", n)
				}
			})
		})
	}
}

// The leader refuses a batch whose predecessor does not come, and takes it once that has.
func TestLeaderAppendsNoBatchAfterAGap(t *testing.T) {
	inBubble(t, func(t *testing.T, _ context.Context, _ *memnet.Network, a, b, _ *member) {
		var last state.Batch
		a.plainMachine.ReadAny(func(st *state.State) {
			o := st.Origin("b")
			last = state.Batch{Origin: "b", Incarnation: o.Incarnation, Joined: o.Joined, Acked: o.Last}
		})
		forward := func(ahead uint64) error {
			last.Number = last.Acked + ahead
			return a.Writes.handleForward(b.peers.identity(), state.AppendBatch(nil, &last))
		}
		index, began := a.raft.LastIndex(), time.Now()
		if err := forward(2); !errors.Is(err, state.ErrUnavailable) || time.Since(began) != maxOvertake || a.raft.LastIndex() != index {
			t.Errorf("after a gap: %v after %v, want ErrUnavailable after %v and no entry", err, time.Since(began), maxOvertake)
		}
		testkit.Must(t, errors.Join(forward(1), forward(2)))
	})
}

// One member's writes never take the tree over its limit, and refusals keep their place among the answers.
func TestOverlappingBatchesKeepTheLimitOfTheTree(t *testing.T) {
	const limit, size = 1 << 20, 16 << 10
	farApart(t, 0, func(t *testing.T, _ *memnet.Network, _, b, _ *member) {
		errs := b.stream(t, 80, size, func() {})
		full := slices.IndexFunc(errs, func(err error) bool { return err != nil })
		if full < limit/size-2 || full >= limit/size || !errors.Is(errs[full], state.ErrNoSpace) || slices.Contains(errs[full:], nil) {
			t.Errorf("got %v, want about %d successes, and then ErrNoSpace", errs, limit/size-1)
		}
	}, func(p *plan) { p.MaxDataBytes = limit })
}

func TestAmpleCountsBatchesInFlight(t *testing.T) {
	a := allowance{budget: budget{limit: 2 * ampleBytes, room: 2 * ampleBytes}}
	if !a.ample(0, state.MaxBatchBytes) || a.ample(0, state.MaxBatchBytes+1) {
		t.Error("want room for two full batches to be ample behind one, and not behind more")
	}
}
