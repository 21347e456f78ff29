// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

// ErrFull reports that the queue has no space for a call. Enqueue returns it
// directly or wrapped.
var ErrFull = errors.New("the write queue is full (Config.MaxQueuedWrites, Config.MaxQueuedBytes)")

// Config connects a Proposer to its member.
type Config struct {
	Origin             string // the member's ID
	Incarnation        uint64
	MaxCalls, MaxBytes int // the limits of the queue

	Term func() uint64            // returns the current raft term
	Send func(batch []byte) error // sends a batch to the leader; nil does not mean that it was applied
	Go   func(func())             // starts a goroutine that the member waits for

	// RoundTrip tells the proposer whether to keep several batches in flight at
	// once. If so, it returns the network latency that a batch incurs. It
	// returns 0 if batches should be sent one at a time. RoundTrip may be nil.
	RoundTrip func() time.Duration

	// Gate keeps writes out of the log when space is short. It may be nil.
	Gate Gate

	Load  *load.Meter // may be nil
	Stats *Stats
}

// Gate decides whether there is enough storage space for requests. The proposer
// consults it just before it packs requests into a batch.
type Gate interface {
	// Ample reports whether there is so much space that any batch will fit.
	// inflight is the size in bytes of the batches that have been sent but not
	// yet applied, which need space too. If Ample returns false, the proposer
	// waits for those batches, and calls Admit if space is still short.
	Ample(inflight int) bool

	// Admit returns how many calls from the front of the list may be packed
	// into a batch. If n is 0 and err is not nil, the first call fails with
	// err. If n is 0 and err is nil, the proposer asks again.
	//
	// Admit need not allow for batches in flight. Before the proposer calls
	// Admit, it has called Ample at a time when all earlier batches had been
	// applied, so the Gate has already seen their effect.
	Admit(calls []*Call) (n int, err error)
}

// Stats counts the batches that were packed (Frames), the requests in those
// batches (Packed), and how often a batch was sent again (Redrives).
type Stats struct{ Frames, Packed, Redrives atomic.Int64 }

// Proposer queues the writes of one member, and sends them to the leader in
// batches. It is safe for concurrent use.
type Proposer struct {
	cfg  Config
	life context.Context // canceled when the member stops

	wake      chan struct{} // the queue has grown, or a batch in flight has finished
	resend    *time.Timer   // fires when the oldest batch must be sent again; set only by scheduleLocked
	newEpoch  chan struct{} // a new term has begun, so the batches in flight may have been lost
	listed    chan struct{} // closed by list, once the member knows the zxid at which it joined
	list      func()
	epochTerm atomic.Uint64 // the term of the last call of EpochBegan

	// Only the goroutine of Run uses these fields.
	lingering wait.Optional // see linger
	newest    *Inflight     // the last batch that was packed; nil once Run has seen it finish

	mu       sync.Mutex // guards the fields below
	queue    []*Call
	bytes    int
	room     chan struct{} // closed when the queue shrinks; nil while no caller waits
	joined   state.Zxid    // the zxid at which the member joined; see Joined
	number   uint64        // the number of the newest batch
	acked    uint64        // all batches up to this number have their results
	inflight window
	closed   error

	late sync.WaitGroup // tracks the functions passed to Abandon; none is added once closed is set
}

// Inflight is a batch that has been packed, but not yet applied. The Proposer's
// lock guards all fields except calls, packed and done.
type Inflight struct {
	state.Batch
	Data []byte // the encoded Batch

	calls       []*Call
	packed      time.Time
	followed    time.Time // when the first call was queued behind this batch
	behind      int       // how many calls were in the queue when the batch was applied
	attempt     attempt   // the latest attempt to send the batch
	sent        bool
	void        bool // the state ignores the copies sent so far, so the batch must be sent again
	sawSnapshot bool // a snapshot has replaced the state since the batch was sent
	done        chan struct{}
}

// fail completes all calls of the batch with err. It is used when the batch's
// outcome is unknown.
func (b *Inflight) fail(err error) {
	for _, c := range b.calls {
		c.finish(state.Outcome{}, err)
	}
	close(b.done)
}

// New returns a Proposer that works until life is canceled. The caller must
// start [Proposer.Run].
func New(life context.Context, cfg Config) *Proposer {
	listed, resend := make(chan struct{}), time.NewTimer(ResendAfter)
	resend.Stop()
	return &Proposer{
		cfg: cfg, life: life, listed: listed, list: sync.OnceFunc(func() { close(listed) }),
		wake: make(chan struct{}, 1), resend: resend, newEpoch: make(chan struct{}, 1),
	}
}

// Enqueue adds a call to the queue. If the queue is full, Enqueue waits for
// space, provided that block is set and ctx can be canceled. If it may not
// wait, or ctx is done first, it returns an error that matches ErrFull.
func (p *Proposer) Enqueue(ctx context.Context, c *Call, block bool) error {
	for {
		p.mu.Lock()
		if p.closed != nil {
			defer p.mu.Unlock()
			return p.closed
		}
		if len(p.queue) == 0 || len(p.queue) < p.cfg.MaxCalls && p.bytes+len(c.Raw) <= p.cfg.MaxBytes {
			c.queued = time.Now()
			p.inflight.noteCall(c.queued)
			p.queue = append(p.queue, c)
			p.bytes += len(c.Raw)
			p.mu.Unlock()
			wait.Signal(p.wake)
			return nil
		}
		if p.room == nil {
			p.room = make(chan struct{})
		}
		room := p.room
		p.mu.Unlock()
		if !block || ctx.Done() == nil {
			return ErrFull
		}
		select {
		case <-room:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrFull, wait.Cause(ctx))
		case <-p.life.Done():
			return state.ErrClosed
		}
	}
}

// Waited returns how long the oldest unfinished call has been waiting, or 0 if
// there is none.
func (p *Proposer) Waited() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	calls := p.queue
	if b := p.inflight.oldest(); b != nil {
		calls = b.calls
	}
	if len(calls) == 0 {
		return 0
	}
	return time.Since(calls[0].queued)
}

// Waiting returns how many calls have no outcome yet.
func (p *Proposer) Waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.queue)
	for _, b := range p.inflight.batches {
		n += len(b.calls)
	}
	return n
}

// Withdraw removes a call from the queue, and reports whether it did. A call
// can no longer be withdrawn once it has been packed into a batch.
func (p *Proposer) Withdraw(c *Call) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.queue, c)
	if i < 0 {
		return false
	}
	p.queue = slices.Delete(p.queue, i, i+1)
	p.bytes -= len(c.Raw)
	p.signalRoomLocked()
	return true
}

// Abandon lets a caller stop waiting for a call that is already in a batch. The
// proposer still completes the call, and then passes the result to late, unless
// late is nil.
//
// If the result is already available or about to be, Abandon returns false and
// never calls late. The caller should then wait for c.Done.
func (p *Proposer) Abandon(c *Call, late func(state.Outcome, error)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-c.Done:
		return false
	default:
	}
	// By now the call has left the queue, because the caller has already tried
	// to withdraw it from there and failed. If the call is not in a batch
	// either, the Gate is in the middle of rejecting it, and the call will have
	// its result shortly.
	if p.closed != nil || !c.batched {
		return false
	}
	if late != nil {
		p.late.Go(func() {
			<-c.Done
			late(c.Out, c.Err)
		})
	}
	return true
}

// AwaitLate waits until the functions that were passed to Abandon have
// returned. Call Close first.
func (p *Proposer) AwaitLate() { p.late.Wait() }

func (p *Proposer) signalRoomLocked() {
	if p.room != nil {
		close(p.room)
		p.room = nil
	}
}

// frontLocked returns how many calls from the front of the queue fit into one
// batch, and their total size in bytes.
func (p *Proposer) frontLocked(admittedOnly bool) (n, size int) {
	for _, c := range p.queue[:min(len(p.queue), state.MaxBatchRequests)] {
		if n > 0 && size+len(c.Raw) > state.MaxBatchBytes || admittedOnly && !c.admitted {
			break
		}
		n, size = n+1, size+len(c.Raw)
	}
	return n, size
}

// Next packs the next batch, and adds it to the batches in flight. It returns
// nil if no call is waiting. Only Run may call it, or a test that takes the
// place of Run.
func (p *Proposer) Next() *Inflight {
	for p.life.Err() == nil {
		p.mu.Lock()
		inflight := p.inflight.bytes()
		p.mu.Unlock()
		if p.cfg.Gate == nil || p.cfg.Gate.Ample(inflight) {
			return p.pack(false)
		}
		// Storage space is short, so wait until the batches in flight have been
		// applied before asking the Gate which calls fit. The Gate sees only
		// what has been applied. Also, if it rejects a call, that error must
		// not be delivered before the results of earlier calls.
		if p.newest != nil {
			p.awaitRoom(0)
			continue
		}
		p.mu.Lock()
		n, _ := p.frontLocked(false)
		calls := slices.Clone(p.queue[:n])
		p.mu.Unlock()
		if n == 0 {
			return nil
		}
		n, err := p.cfg.Gate.Admit(calls)
		for i, c := range calls {
			c.admitted = i < n
		}
		if b := p.pack(true); b != nil {
			return b
		}
		if err != nil && p.Withdraw(calls[0]) {
			calls[0].finish(state.Outcome{}, err)
		}
	}
	return nil
}

func (p *Proposer) pack(admittedOnly bool) *Inflight {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, size := p.frontLocked(admittedOnly)
	if n == 0 {
		return nil
	}
	p.number++
	b := &Inflight{
		Batch: state.Batch{
			Origin: p.cfg.Origin, Incarnation: p.cfg.Incarnation, Joined: p.joined, Number: p.number, Acked: p.acked,
		},
		calls: slices.Clone(p.queue[:n]), packed: time.Now(), done: make(chan struct{}),
	}
	p.queue = append(p.queue[:0], p.queue[n:]...)
	p.bytes -= size
	b.Requests = make([][]byte, n)
	for i, c := range b.calls {
		c.batched, b.Requests[i] = true, c.Raw
	}
	b.Data = state.AppendBatch(make([]byte, 0, size+64+4*n), &b.Batch)
	p.inflight.batches, p.newest = append(p.inflight.batches, b), b
	p.signalRoomLocked()
	p.cfg.Stats.Frames.Add(1)
	p.cfg.Stats.Packed.Add(int64(n))
	return b
}

// Applied delivers outcomes to the calls of the batch with the given number,
// starting with the call at index first. The state machine may apply a batch in
// several parts. It calls Applied for each part in order, and sets last for the
// final part.
//
// gone holds the value for each call's Gone field, keyed by the index of the
// call's request in the batch.
func (p *Proposer) Applied(number uint64, first int, outcomes []state.Outcome, gone map[int][]string, last bool) {
	p.mu.Lock()
	b := p.inflight.oldest()
	if b == nil || b.Number != number {
		p.mu.Unlock()
		return
	}
	if last {
		p.acked, b.behind = number, len(p.queue)
		p.inflight.noteApplied()
		p.dropLocked(1)
	}
	p.mu.Unlock()
	for i := range outcomes {
		c := b.calls[first+i]
		c.Gone = gone[first+i]
		c.finish(outcomes[i], nil)
	}
	if last {
		close(b.done)
	}
}

// Skipped tells the proposer that a snapshot has been installed. The argument
// applied is the number of this member's last batch that the snapshot covers.
//
// A snapshot normally contains the results of the batches that it covers,
// because the state discards pending results only when it removes this member.
// If a covered batch is still in flight, its results were missing, and Skipped
// fails its calls.
func (p *Proposer) Skipped(applied uint64) {
	p.mu.Lock()
	n := 0
	for _, b := range p.inflight.batches {
		b.sawSnapshot = b.sent
		if b.Number <= applied {
			n, p.acked = n+1, b.Number
		}
	}
	lost := p.dropLocked(n)
	p.mu.Unlock()
	for _, b := range lost {
		b.fail(fmt.Errorf("%w: results of batch %d are missing", state.ErrSystem, b.Number))
	}
}

// Close makes all pending and future calls fail with cause. Calls that were
// still in the queue were never sent, whereas the outcome of the calls in
// flight is unknown.
func (p *Proposer) Close(cause error) {
	p.mu.Lock()
	if p.closed != nil {
		p.mu.Unlock()
		return
	}
	calls := p.queue
	for _, b := range p.inflight.batches {
		calls = append(calls, b.calls...)
	}
	p.closed, p.queue, p.bytes, p.inflight = cause, nil, 0, window{}
	p.signalRoomLocked()
	p.mu.Unlock()
	for _, c := range calls {
		c.finish(state.Outcome{}, cause)
	}
}
