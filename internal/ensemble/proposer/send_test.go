// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

const (
	round = 2 * time.Millisecond   // from the sending of a batch until it is applied
	soon  = 100 * time.Microsecond // a client's way there and back
)

// withProposer runs a test in simulated time. write returns when a call is applied.
func withProposer(t *testing.T, test func(t *testing.T, write func(), stats *Stats)) {
	synctest.Test(t, func(t *testing.T) {
		life, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		var p *Proposer
		p = New(life, Config{
			Origin: "m", MaxCalls: 10, MaxBytes: 100, Stats: new(Stats), Go: running.Go,
			Term: func() uint64 { return 1 },
			Send: func(data []byte) error {
				b, err := state.ReadBatch(data)
				time.Sleep(round)
				p.Applied(b.Number, 0, make([]state.Outcome, len(b.Requests)), nil, true)
				return err
			},
		})
		p.Joined(1)
		running.Go(p.Run)
		defer running.Wait()
		defer stop()
		test(t, func() {
			c := NewCall([]byte("x"))
			if err := p.Enqueue(life, c, false); err != nil {
				t.Error(err)
				return
			}
			<-c.Done
		}, p.cfg.Stats)
	})
}

func TestLoneCallerNeverWaits(t *testing.T) {
	withProposer(t, func(t *testing.T, write func(), _ *Stats) {
		for i := range 100 {
			began := time.Now()
			write()
			if time.Since(began) != round {
				t.Fatalf("write %d takes %v, want %v", i, time.Since(began), round)
			}
			time.Sleep(soon)
		}
	})
}

// A refusal may arrive after the news of a leader that would take the batch.
func TestRefusalFromBeforeALeaderChangeIsNotWaitedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, sends := time.Now(), make(chan time.Duration)
		p := New(t.Context(), Config{
			Origin: "m", MaxCalls: 10, MaxBytes: 100, Stats: new(Stats), Go: func(f func()) { go f() },
			Term: func() uint64 { return 1 },
			Send: func([]byte) error {
				sends <- time.Since(began)
				time.Sleep(round)
				return state.ErrUnavailable
			},
		})
		p.Joined(1)
		go p.Run()
		if err := p.Enqueue(t.Context(), NewCall([]byte("x")), false); err != nil {
			t.Fatal(err)
		}
		<-sends
		p.LeaderChanged()
		second, third := <-sends, <-sends
		if want := 2*round + wait.Backoff(1); second != round || third != want {
			t.Errorf("the batch is resent after %v and %v, want %v and %v", second, third, round, want)
		}
		time.Sleep(2 * round) // until the last send has ended
	})
}

func TestTwoCallersShareBatches(t *testing.T) {
	withProposer(t, func(t *testing.T, write func(), stats *Stats) {
		var callers sync.WaitGroup
		for i := range time.Duration(2) {
			callers.Go(func() {
				for range 100 {
					time.Sleep((1 + i) * soon)
					write()
				}
			})
		}
		callers.Wait()
		if got := stats.Frames.Load(); got > 105 {
			t.Errorf("200 writes take %d batches, want at most 105", got)
		}
	})
}

// Each release prompts two writes: the old holder joins again, and a little later
// the new one releases.
func TestLockHandoffTakesOneBatch(t *testing.T) {
	withProposer(t, func(t *testing.T, write func(), stats *Stats) {
		var joins sync.WaitGroup
		for range 100 {
			time.Sleep(soon)
			joins.Go(write)
			time.Sleep(soon)
			write()
		}
		joins.Wait()
		if got := stats.Frames.Load(); got > 105 {
			t.Errorf("100 handoffs take %d batches, want at most 105", got)
		}

		began := time.Now()
		for range 100 {
			time.Sleep(soon)
			write()
		}
		if lost := time.Since(began) - 100*(soon+round); lost > round/2 {
			t.Errorf("after the pairs, a lone caller waits for %v in all; want at most %v", lost, round/2)
		}
	})
}
