// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// A caller that waits for the queue resumes as soon as there is room, whatever
// made it. It also returns as soon as waiting is pointless.
func TestWaiterResumesWhenQueueHasRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := unstarted(t)
		var last *Call
		fill := func() {
			for c := NewCall(nil); m.Writes.Enqueue(t.Context(), c, false) == nil; c = NewCall(nil) {
				last = c
			}
		}
		waits := func(ctx context.Context) <-chan error {
			t.Helper()
			fill()
			said := make(chan error, 1)
			go func() { said <- m.Writes.Enqueue(ctx, NewCall(nil), true) }()
			synctest.Wait()
			if len(said) > 0 {
				t.Errorf("it does not wait: %v", <-said)
			}
			return said
		}
		said := waits(t.Context())
		m.Writes.proposer.Withdraw(last)
		if err := <-said; err != nil {
			t.Errorf("after a withdrawal: %v", err)
		}
		said = waits(t.Context())
		m.Writes.proposer.Next()
		if err := <-said; err != nil {
			t.Errorf("after a batch: %v", err)
		}
		why := errors.New("enough")
		brief, cancel := context.WithTimeoutCause(t.Context(), time.Second, why)
		defer cancel()
		if err := <-waits(brief); !errors.Is(err, state.ErrThrottled) || !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, why) {
			t.Errorf("after its time: %v; want ErrThrottled, context.DeadlineExceeded and the cause %v", err, why)
		}
		fill()
		if err := m.Writes.Enqueue(context.Background(), NewCall(nil), true); !errors.Is(err, state.ErrThrottled) {
			t.Errorf("with a context that cannot be canceled: %v, want ErrThrottled", err)
		}
		said = waits(t.Context())
		m.Life.cancel()
		if err := <-said; !errors.Is(err, state.ErrClosed) {
			t.Errorf("as the member stops: %v, want ErrClosed", err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		m := unstarted(t)
		for m.Writes.Enqueue(t.Context(), NewCall(nil), false) == nil {
		}
		said := make(chan error, 1)
		go func() { said <- m.Writes.Enqueue(t.Context(), NewCall(nil), true) }()
		synctest.Wait()
		m.Writes.Abort(errFull)
		if err := <-said; err != errFull {
			t.Errorf("as the queue closes: %v, want errFull", err)
		}
	})
}

// ending is a context that runs a function, and is then canceled, when Done is
// called.
type ending struct {
	context.Context
	first func()
}

func (e ending) Done() <-chan struct{} {
	e.first()
	ended := make(chan struct{})
	close(ended)
	return ended
}

func (e ending) Err() error { return context.Canceled }

// A caller that gives up just as its outcome arrives gets that outcome, exactly
// once. If its batch is still in flight, the outcome is reported later (D25).
func TestCancelRacingWithOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := unstarted(t)
		m.Roles.role.Leader = "x"
		outcomes := []state.Outcome{{Zxid: 7}}
		told := make(chan state.Outcome, 1)
		late := func(out state.Outcome, err error) { told <- out }
		for range 20 { // both happen at once, so select picks either
			out, err := m.Writes.Submit(ending{t.Context(), func() { m.Writes.proposer.Applied(m.Writes.proposer.Next().Number, 0, outcomes, nil, true) }}, "op", "", NewCall(nil), late)
			if err != nil || out.Zxid != 7 {
				t.Fatalf("got %v, %v, want zxid 7", out, err)
			}
		}
		var f *proposer.Inflight
		_, err := m.Writes.Submit(ending{t.Context(), func() { f = m.Writes.proposer.Next() }}, "op", "", NewCall(nil), late)
		if e, ok := errors.AsType[*zkerr.Error](err); !ok || !e.MaybeApplied || !errors.Is(err, context.Canceled) || len(told) > 0 {
			t.Fatalf("in a batch: %v; want context.Canceled, maybe applied, and nothing reported", err)
		}
		if w, f := m.stats.Writes.Load(), m.stats.Failures.Load(); w != 20 || f != 1 {
			t.Errorf("%d writes and %d failures are counted, want 20 and 1", w, f)
		}
		m.Writes.proposer.Applied(f.Number, 0, outcomes, nil, true)
		m.Writes.AwaitLate()
		if len(told) != 1 || (<-told).Zxid != 7 {
			t.Error("its outcome is not reported")
		}
		_, err = m.Writes.Submit(ending{t.Context(), func() { m.Writes.proposer.Next(); m.Writes.Abort(errFull) }}, "op", "", NewCall(nil), late)
		if e, ok := errors.AsType[*zkerr.Error](err); !ok || !e.MaybeApplied || !errors.Is(err, errFull) || len(told) > 0 {
			t.Errorf("as the member stops: %v; want errFull, maybe applied, and nothing reported", err)
		}
		if m.Writes.proposer.Abandon(NewCall(nil), late) { // it is about to finish
			t.Error("a late outcome is registered, and AwaitLate does not cover it")
		}
	})
}

// Callers that write again at once stay in one batch. In two alternating
// batches each would wait twice as long. Callers in other processes take a
// moment to return.
func TestRepeatCallersShareOneBatch(t *testing.T) {
	t.Run("in this process", func(t *testing.T) { stayTogether(t, 0) })
	t.Run("in others", func(t *testing.T) { stayTogether(t, 200*time.Microsecond) })
}

func stayTogether(t *testing.T, pause time.Duration) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		if pause > 0 {
			network.Latency(time.Millisecond, time.Millisecond)
		}
		const callers, rounds = 8, 50
		for _, m := range []*member{a, b} {
			least := int64(callers * rounds)
			for range 10 { // the scheduler sometimes decides which runs first
				before := m.stats.Frames.Load()
				var all sync.WaitGroup
				for range callers {
					all.Go(func() {
						for range rounds {
							if err := m.write(ctx, "/x-"); err != nil {
								t.Error(err)
							}
							time.Sleep(pause)
						}
					})
				}
				all.Wait()
				least = min(least, m.stats.Frames.Load()-before)
			}
			if least > rounds*3/2 {
				t.Errorf("%s sends %d batches for %d rounds at best, want at most %d", m.cfg.ID, least, rounds, rounds*3/2)
			}
		}
	})
}

// Busy members share the leader's rounds, so a write on each of three takes hardly longer than if only one of them were
// busy. Taking turns would take two flushes instead of one (D53).
func TestBusyMembersShareRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flush, callers, writes = 5 * time.Millisecond, 8, 40
		network := memnet.New(1)
		a, b, c := three(t, t.Context(), network, func(p *plan) { p.disk = &lateDisk{raft.NewInmemStore(), flush} })
		network.Latency(flush/50, flush/50)
		if err := a.write(t.Context(), "/x"); err != nil {
			t.Fatal(err)
		}
		meanLatency := func(busy ...*member) time.Duration {
			var all sync.WaitGroup
			var sum atomic.Int64
			for i := range callers * len(busy) {
				all.Go(func() {
					began := time.Now()
					for range writes {
						set := request(state.Op{Kind: state.Set, Path: "/x", Version: -1})
						if _, err := busy[i%len(busy)].Writes.Request(t.Context(), "set", set); err != nil {
							t.Error(err)
						}
					}
					sum.Add(int64(time.Since(began)))
				})
			}
			all.Wait()
			return time.Duration(sum.Load()) / time.Duration(callers*len(busy)*writes)
		}
		if one, all := meanLatency(b), meanLatency(a, b, c); all > one*5/4 {
			t.Errorf("a write takes %v on one busy member, and %v on three; want at most %v", one, all, one*5/4)
		} else {
			t.Log(one, all)
		}
	})
}
