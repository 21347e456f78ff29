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

	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// ErrFull is wrapped by the error of a call for which the queue has no room.
var ErrFull = errors.New("the write queue is full (Config.MaxQueuedWrites, Config.MaxQueuedBytes)")

// Config is all that a Proposer knows of its member.
type Config struct {
	Origin             string // the member's id
	Incarnation        uint64
	MaxCalls, MaxBytes int // of the queue

	Term func() uint64            // the current term
	Send func(batch []byte) error // hands a batch to the leader; nil does not mean that it is applied
	Go   func(func())             // starts a goroutine that the member waits for

	// RoundTrip returns the time that the links add to a batch if batches are to
	// overlap, and otherwise 0. It may be nil.
	RoundTrip func() time.Duration

	// Gate keeps writes out of the log when space is short. It may be nil.
	Gate Gate

	Load  *load.Meter // may be nil
	Stats *Stats
}

// Gate decides which requests there is space for. The proposer asks it just
// before it packs them.
type Gate interface {
	// Ample reports whether every batch fits, after those in flight with so many bytes.
	Ample(inflight int) bool

	// Admit returns how many calls from the front may be packed. If it is none,
	// an error rejects the first one, and nil has the proposer ask again. All
	// earlier batches were applied before the last call of Ample.
	Admit(calls []*Call) (n int, err error)
}

// Stats counts batches, the requests in them, and batches that were sent again.
type Stats struct{ Frames, Packed, Redrives atomic.Int64 }

// Proposer queues the writes of one member. It is safe for concurrent use.
type Proposer struct {
	cfg  Config
	life context.Context // ends when the member stops

	wake      chan struct{}  // the queue has grown, or the window has room
	launched  chan *Inflight // from Run to supervise, in order
	newEpoch  chan struct{}  // a term has begun, so the batches in flight may be lost
	newLeader chan struct{}  // a failed send is worth repeating now
	rejoined  chan struct{}  // the batches in flight were encoded anew
	listed    chan struct{}  // closed by list, once the member knows the zxid at which it joined
	list      func()
	epochTerm atomic.Uint64 // of the newest leadership that has begun

	// These belong to Run.
	lingering wait.Optional // see linger
	newest    *Inflight     // the last batch that was packed, until Run has seen it done

	mu       sync.Mutex // guards the fields below
	queue    []*Call
	bytes    int
	room     chan struct{} // closed when the queue shrinks; nil while no caller waits
	joined   state.Zxid    // the zxid at which the member joined; see Joined
	number   uint64        // of the newest batch
	acked    uint64        // all batches up to this one have their results
	inflight window
	closed   error

	late sync.WaitGroup // functions given to Abandon; none is added once closed is set
}

// Inflight is a batch that is on its way into the log. The proposer's lock
// guards all but calls, packed and done.
type Inflight struct {
	state.Batch
	Data []byte // the encoded Batch

	calls       []*Call
	packed      time.Time
	followed    time.Time // when a call first waited behind it
	behind      int       // how many calls were queued when it was applied
	attempt     attempt   // the newest
	sent        bool
	void        bool // the copies that were sent do not count
	sawSnapshot bool // a snapshot has replaced the state since it was sent
	done        chan struct{}
}

// fail ends a batch whose outcome is unknown.
func (b *Inflight) fail(err error) {
	for _, c := range b.calls {
		c.finish(state.Outcome{}, err)
	}
	close(b.done)
}

// New returns a proposer that works until life ends. The caller starts Run.
func New(life context.Context, cfg Config) *Proposer {
	listed := make(chan struct{})
	return &Proposer{
		cfg: cfg, life: life, launched: make(chan *Inflight, MaxInflight),
		rejoined: make(chan struct{}, 1), listed: listed, list: sync.OnceFunc(func() { close(listed) }),
		wake: make(chan struct{}, 1), newEpoch: make(chan struct{}, 1), newLeader: make(chan struct{}, 1),
	}
}

// Enqueue appends a call to the queue. If that is full it waits, provided that
// block is set and ctx can be canceled. Otherwise the error wraps ErrFull.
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

// Waited returns for how long the oldest call without an outcome has been waiting, or 0.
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

// Withdraw takes a call out of the queue. It fails once the call is in a batch.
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

// Abandon lets a caller go whose call is in a batch. The proposer still brings
// the call to its end, and then calls late, unless that is nil. Abandon returns
// false, and never calls late, if the result is there or about to come.
func (p *Proposer) Abandon(c *Call, late func(state.Outcome, error)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-c.Done:
		return false
	default:
	}
	// A call that is neither queued nor in a batch is being rejected by the
	// gate, so its result is about to come.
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

// AwaitLate waits for the functions that were given to Abandon. Call Close first.
func (p *Proposer) AwaitLate() { p.late.Wait() }

func (p *Proposer) signalRoomLocked() {
	if p.room != nil {
		close(p.room)
		p.room = nil
	}
}

// frontLocked returns how many calls from the front of the queue fit into a
// batch, and their bytes.
func (p *Proposer) frontLocked(admittedOnly bool) (n, size int) {
	for _, c := range p.queue[:min(len(p.queue), state.MaxBatchRequests)] {
		if n > 0 && size+len(c.Raw) > state.MaxBatchBytes || admittedOnly && !c.admitted {
			break
		}
		n, size = n+1, size+len(c.Raw)
	}
	return n, size
}

// Next packs the next batch, and adds it to those in flight. It returns nil if
// no call waits. Only Run calls it, or a test in its place.
func (p *Proposer) Next() *Inflight {
	for p.life.Err() == nil {
		p.mu.Lock()
		inflight := p.inflight.bytes()
		p.mu.Unlock()
		if p.cfg.Gate == nil || p.cfg.Gate.Ample(inflight) {
			return p.pack(false)
		}
		if p.newest != nil { // the gate sees only what is applied, and a refusal must not overtake an answer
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

// Applied gives the calls of a batch their outcomes, from index first on. The
// state machine calls it in order, and sets last with the final part. gone has
// the Gone of each call, by the index of its request.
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

// Skipped reports a snapshot, in which the batches up to a number are applied. It
// fails those that are still in flight, because their results were not in the
// snapshot. The state drops them only when it removes this member.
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

// Close rejects new calls, and fails all that wait. Those in the queue were never
// sent. The outcome of those in flight is unknown.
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
