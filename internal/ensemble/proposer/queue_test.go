// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// This compares the queue with a plain list. Calls go into batches in order, as
// many as fit. Each call finishes once, and only one that is in a batch may
// have been applied (P3, P4, D9).
func TestQueueModel(t *testing.T) {
	zeros := make([]byte, state.MaxEntryBytes)
	sizes := []int{0, 1, 1, 2, 100, 100, 3000, 3000, state.MaxBatchBytes / 2, state.MaxBatchBytes/2 + 1, state.MaxBatchBytes, state.MaxBatchBytes + 1}
	for seed := range uint64(60) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		p := New(t.Context(), Config{Origin: "m", Incarnation: 7, MaxCalls: 1000, MaxBytes: 1 << 20, Stats: new(Stats)})
		var waiting, riding, ended []*Call // queued, in the batch, and finished since the last check
		var want []*Call                   // those that the last step must finish
		var f *Inflight
		first, batches, packed := 0, int64(0), int64(0)
		size := func() (n int) {
			for _, c := range waiting {
				n += len(c.Raw)
			}
			return n
		}
		enqueue := func(size int) error {
			c := NewCall(zeros[:size])
			c.After = func(state.Outcome, error) { ended = append(ended, c) }
			err := p.Enqueue(t.Context(), c, false)
			if err == nil {
				waiting = append(waiting, c)
			}
			return err
		}
		for range 80 {
			switch step := rnd.IntN(10); {
			case step < 4:
				n, each := 1, sizes[rnd.IntN(len(sizes))]
				if rnd.IntN(4) == 0 {
					n, each = 600, rnd.IntN(3)
				}
				for range n {
					fits := len(waiting) == 0 || len(waiting) < p.cfg.MaxCalls && size()+each <= p.cfg.MaxBytes
					if err := enqueue(each); fits != (err == nil) || !fits && !errors.Is(err, ErrFull) {
						t.Fatalf("%d more bytes after %d calls with %d: %v; want it to fit: %t, or else ErrFull", each, len(waiting), size(), err, fits)
					}
				}
			case step == 4 && len(waiting) > 0:
				i := rnd.IntN(len(waiting))
				c := waiting[i]
				if !p.Withdraw(c) || p.Withdraw(c) || c.MaybeApplied() {
					t.Fatal("a call that waits cannot be withdrawn, or twice")
				}
				waiting = slices.Delete(waiting, i, i+1)
			case step < 7 && f == nil:
				n, bytesOf := 0, 0
				for n < len(waiting) && n < 512 {
					bytesOf += len(waiting[n].Raw)
					if n > 0 && bytesOf > 256<<10 {
						break
					}
					n++
				}
				f = p.Next()
				if n == 0 {
					if f != nil {
						t.Fatal("got a batch from an empty queue, want nil")
					}
					break
				}
				batches, packed = batches+1, packed+int64(n)
				riding, waiting, first = waiting[:n:n], waiting[n:], 0
				fr, err := state.ReadBatch(f.Data)
				if err != nil || fr.Origin != "m" || fr.Incarnation != 7 || fr.Number != uint64(batches) || fr.Acked != uint64(batches-1) {
					t.Fatalf("batch %d: %v, %+v; want that number from m, incarnation 7, acknowledging the one before", batches, err, f.Batch)
				}
				if !slices.Equal(f.calls, riding) || !slices.EqualFunc(fr.Requests, riding, func(raw []byte, c *Call) bool { return bytes.Equal(raw, c.Raw) }) {
					t.Fatalf("%d calls are in the batch, want %d", len(f.calls), n)
				}
				if p.Withdraw(riding[0]) || !riding[n-1].MaybeApplied() || len(waiting) > 0 && waiting[0].MaybeApplied() {
					t.Fatal("the wrong calls may be applied")
				}
			case step < 9 && f != nil:
				n := 1 + rnd.IntN(len(riding)-first)
				outcomes := make([]state.Outcome, n)
				outcomes[n-1].Zxid = 7
				last := first+n == len(riding)
				p.Applied(f.Number+1, first, outcomes, nil, true)
				p.Applied(f.Number, first, outcomes, map[int][]string{first: {"/gone"}}, last)
				want = riding[first : first+n]
				if want[n-1].Out.Zxid != 7 || !slices.Equal(want[0].Gone, []string{"/gone"}) || n > 1 && want[1].Gone != nil {
					t.Fatal("a call has another's outcome")
				}
				first += n
				if last {
					<-f.done
					f = nil
				}
			case f != nil && first == 0:
				p.Skipped(f.Number - 1)
				if len(ended) > 0 {
					t.Fatal("a batch that was not applied has finished")
				}
				p.Skipped(f.Number)
				want = riding
				if !errors.Is(want[0].Err, state.ErrSystem) {
					t.Fatalf("lost results are %v, want ErrSystem", want[0].Err)
				}
				<-f.done
				f = nil
			}
			if !slices.Equal(ended, want) {
				t.Fatalf("%d calls have finished, want %d", len(ended), len(want))
			}
			ended, want = nil, nil
			if p.bytes != size() || p.cfg.Stats.Frames.Load() != batches || p.cfg.Stats.Packed.Load() != packed {
				t.Fatalf("%d bytes are queued, and %d are counted; want them equal, with %d batches and %d requests", size(), p.bytes, batches, packed)
			}
		}
		cause := errors.New("enough")
		p.Close(cause)
		p.Close(errors.New("later"))
		if f != nil {
			waiting = append(waiting, riding[first:]...)
		}
		if !slices.Equal(ended, waiting) || slices.ContainsFunc(waiting, func(c *Call) bool { return c.Err != cause }) {
			t.Fatalf("%d of %d calls have finished at the end; want all, in order, with %v", len(ended), len(waiting), cause)
		}
		if err := enqueue(1); err != cause || p.Next() != nil || p.bytes != 0 {
			t.Fatalf("after Close it returns %v, want %v and an empty queue", err, cause)
		}
	}
}

// If callers do not write again, the proposer soon stops waiting for them.
func TestLingerBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := New(t.Context(), Config{}), time.Now()
		for range 1000 {
			p.linger(&Inflight{calls: slices.Repeat([]*Call{{}}, 4)}, time.Second)
		}
		if took := time.Since(began); took < maxLinger || took > 25*maxLinger {
			t.Errorf("waited for %v in 1000 batches, want %v to %v", took, maxLinger, 25*maxLinger)
		}
	})
}

func TestLingerIsLongerOnlyForClients(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		local, remote, behind int
		took, want            time.Duration
	}{
		{local: 8, took: 3 * ms, want: maxLinger},
		{local: 8, took: ms / 2, want: ms / 4},
		{local: 1, remote: 7, took: 3 * ms, want: maxLinger},
		{remote: 8, behind: 2, took: 3 * ms, want: maxRemoteLinger},
		{remote: 8, behind: 2, took: ms, want: ms},
		{remote: 8, behind: 3, took: 3 * ms, want: maxLinger},
		{remote: BusyCalls - 1, took: 3 * ms, want: 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := slices.Concat(slices.Repeat([]*Call{{Remote: true}}, c.remote), slices.Repeat([]*Call{{}}, c.local))
			began := time.Now()
			New(t.Context(), Config{}).linger(&Inflight{calls: calls, behind: c.behind}, c.took)
			if got := time.Since(began); got != c.want {
				t.Errorf("%d local and %d remote calls took %v, with %d behind them: waited for %v, want %v",
					c.local, c.remote, c.took, c.behind, got, c.want)
			}
		})
	}
}

func TestCallerWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(t.Context(), Config{MaxCalls: 1, MaxBytes: 1, Stats: new(Stats)})
		first, result := NewCall(nil), make(chan error, 1)
		if err := p.Enqueue(t.Context(), first, true); err != nil {
			t.Fatal(err)
		}
		go func() { result <- p.Enqueue(t.Context(), NewCall(nil), true) }()
		synctest.Wait()
		if len(result) > 0 {
			t.Fatal("a caller does not wait at a full queue: ", <-result)
		}
		p.Withdraw(first)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}
