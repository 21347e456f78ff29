// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"reflect"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// proposer is the way up for the writes of one member. One goroutine takes everything that waits, packs it into a
// numbered frame and drives that frame, under the same number, until the state machine has applied it: whatever
// happens to leaders and connections, each frame takes effect once, and frames take effect in order (P3, P4).
//
//	submit -> queue -> frame in flight -> (log) -> fsm -> applied -> the waiting callers
type proposer struct {
	e        *Ensemble
	maxCount int
	maxBytes int

	wake   chan struct{} // capacity 1: there is something to propose
	retry  chan struct{} // capacity 1: the frame in flight is dead unless sent again
	leader chan struct{} // capacity 1: there is a new leader
	sent   atomic.Uint64 // term in which the frame in flight was last sent
	begun  atomic.Uint64 // term of the newest leadership that is known to have begun

	vain, passes int // of run: for how many frames not to regroup, when that was in vain last, and of those that are left

	screening bool      // of run: space is short, so only admitted calls are packed
	stalled   time.Time // of run: since when writes wait for space; zero if they do not

	mu     sync.Mutex // guards the fields below
	queue  []*Call
	bytes  int
	space  chan struct{} // closed when the queue has shrunk; nil while nobody waits
	number uint64        // of the newest frame
	acked  uint64        // every frame up to this one is answered
	flight *flight
	closed error

	lateCallers sync.WaitGroup // functions of submitLate under way; mu is held where it grows, and none is added once closed
}

// flight is the frame that is on its way.
type flight struct {
	state.Frame
	data   []byte
	calls  []*Call
	behind int // calls that waited when it was applied
	done   chan struct{}
}

// Call is one request that waits for its outcome. Who enqueues it fills in Raw, and After if there is one.
type Call struct {
	Raw   []byte
	After func(state.Outcome, error) // called once, in order, when done; must not block

	Done chan struct{} // closed when the fields below are set
	Out  state.Outcome
	Err  error
	Gone []string // ephemerals that went with the session that it ended, if somebody asks for that

	admitted bool // there is space for it; belongs to the proposer's goroutine
	framed   bool // may be applied from here on
	ended    atomic.Bool
}

// NewCall returns a call for a request.
func NewCall(raw []byte) *Call { return &Call{Raw: raw, Done: make(chan struct{})} }

// MaybeApplied tells of a call that has failed whether it may be applied all the same.
func (c *Call) MaybeApplied() bool { return c.framed }

func newProposer(e *Ensemble) *proposer {
	return &proposer{
		e: e, maxCount: e.cfg.MaxQueuedWrites, maxBytes: e.cfg.MaxQueuedBytes,
		wake: make(chan struct{}, 1), retry: make(chan struct{}, 1), leader: make(chan struct{}, 1),
	}
}

// leave lets a caller go whose call is in a frame: the member goes on driving it. It is false where the answer is there
// already, or comes at once because the member stops; late is not called then.
func (p *proposer) leave(c *Call, late func(state.Outcome, error)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-c.Done:
		return false
	default:
	}
	if p.closed != nil || !c.framed { // one that is in no frame is being rejected
		return false
	}
	if late != nil {
		p.lateCallers.Go(func() {
			<-c.Done
			late(c.Out, c.Err)
		})
	}
	return true
}

// withdraw takes a call back out of the queue. It fails once the call is in a frame.
func (p *proposer) withdraw(c *Call) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, q := range p.queue {
		if q == c {
			p.queue = append(p.queue[:i], p.queue[i+1:]...)
			p.bytes -= len(c.Raw)
			p.roomLocked()
			return true
		}
	}
	return false
}

func (p *proposer) roomLocked() {
	if p.space != nil {
		close(p.space)
		p.space = nil
	}
}

// batchLocked returns how many calls from the head of the queue go into a frame,
// and their bytes.
func (p *proposer) batchLocked(admittedOnly bool) (n, size int) {
	for _, c := range p.queue[:min(len(p.queue), state.MaxFrameRequests)] {
		if n > 0 && size+len(c.Raw) > state.MaxFrameBytes || admittedOnly && !c.admitted {
			break
		}
		n, size = n+1, size+len(c.Raw)
	}
	return n, size
}

// pack makes a frame of what waits.
func (p *proposer) pack() *flight {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, size := p.batchLocked(p.screening)
	if n == 0 {
		return nil
	}
	f := &flight{done: make(chan struct{}), calls: append([]*Call{}, p.queue[:n]...)}
	f.Frame = state.Frame{Origin: p.e.cfg.ID, Incarnation: p.e.store.Incarnation, Number: p.number + 1, Acked: p.acked}
	p.queue = append(p.queue[:0], p.queue[n:]...)
	p.bytes -= size
	p.number++
	for _, c := range f.calls {
		c.framed = true
		f.Requests = append(f.Requests, c.Raw)
	}
	f.data = state.AppendFrame(make([]byte, 0, size+64+4*n), &f.Frame)
	p.flight = f
	p.roomLocked()
	p.e.stats.Frames.Add(1)
	p.e.stats.Packed.Add(int64(n))
	return f
}

// applied answers the calls of a frame from place first on. The state machine calls it, in order. gone has the ephemerals
// that went with their sessions, by the places of the requests that ended these.
func (p *proposer) applied(number uint64, first int, outcomes []state.Outcome, gone map[int][]string, last bool) {
	p.mu.Lock()
	f := p.flight
	if f == nil || f.Number != number {
		p.mu.Unlock()
		return
	}
	if last {
		p.flight, p.acked, f.behind = nil, number, len(p.queue)
	}
	p.mu.Unlock()
	for i := range outcomes {
		c := f.calls[first+i]
		c.Gone = gone[first+i]
		c.finish(outcomes[i], nil)
	}
	if last {
		close(f.done)
	}
}

// jumped answers a frame that a snapshot shows as applied without having its results: they were acknowledged by a
// frame that this member cannot have sent, so it never happens while the rules hold.
func (p *proposer) jumped(last uint64) {
	p.mu.Lock()
	f := p.flight
	if f == nil || f.Number > last {
		p.mu.Unlock()
		return
	}
	p.flight, p.acked = nil, f.Number
	p.mu.Unlock()
	for _, c := range f.calls {
		c.finish(state.Outcome{}, fmt.Errorf("%w: results of frame %d are missing", state.ErrSystem, f.Number))
	}
	close(f.done)
}

func (c *Call) finish(out state.Outcome, err error) {
	if c.ended.Swap(true) {
		return
	}
	c.Out, c.Err = out, err
	close(c.Done)
	if c.After != nil {
		c.After(out, err)
	}
}

// resendAfter is how long an accepted frame may take to come down before it is sent once more. It is only a
// safety net: a new leadership and a failed call are told at once.
const resendAfter = 2 * time.Second

// run is the proposer's goroutine.
func (p *proposer) run() {
	for {
		select {
		case <-p.wake:
		case <-p.e.stop:
			return
		}
		for p.admit() {
			f := p.pack()
			if f == nil { // the caller has withdrawn it
				continue
			}
			began := time.Now()
			if !p.drive(f) {
				return
			}
			p.regroup(f, time.Since(began)/2)
		}
	}
}

// regroupedIn is how long callers may take to come back, at most.
const regroupedIn = 500 * time.Microsecond

// regroup waits for the callers of a frame, for they often write again as soon as they are answered. Then they go on in one frame
// with those that wait already. In two frames that take turns everybody would wait for twice as long. Callers in this process are
// back at once, and clients of a listener after a while. If few come back, regroup leaves out ever more frames. It waits for no
// fewer than four: these are often steps of one thing, such as a lock that goes round, and then the next step waits.
func (p *proposer) regroup(f *flight, most time.Duration) {
	runtime.Gosched()
	all := min(f.behind+len(f.calls), state.MaxFrameRequests)
	if all < 4 || p.passes > 0 {
		p.passes = max(p.passes-1, 0)
		return
	}
	timer := time.NewTimer(min(most, regroupedIn))
	defer timer.Stop()
	for late := false; !late && !p.waiting(all); {
		select {
		case <-p.wake:
		case <-timer.C:
			late = true
		case <-p.e.stop:
			return
		}
	}
	if p.vain = min(2*p.vain+1, 63); p.waiting(all - len(f.calls)/2) {
		p.vain = 0
	}
	p.passes = p.vain
}

// waiting reports whether so many calls wait, or as much as a frame holds.
func (p *proposer) waiting(calls int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue) >= calls || p.bytes >= state.MaxFrameBytes
}

// drive sends a frame until it is applied. It is false when the member stops first.
//
// It is sent again when it was refused, when a leadership began after it was sent and has not brought it, and, as a
// safety net, when it has been on its way for long. More than one copy may be under way then; the number makes
// all but one of them void.
func (p *proposer) drive(f *flight) bool {
	for attempt := 0; ; attempt++ {
		if attempt > 0 {
			p.e.stats.Redrives.Add(1)
		}
		p.sent.Store(p.e.store.Term())
		refused := make(chan error, 1)
		p.e.work.Go(func() {
			select {
			case <-f.done: // by another copy, while this one waited for its turn
			default:
				refused <- p.e.toLeader(p.e.life, f)
			}
		})
		timer := time.NewTimer(resendAfter)
		waiting, backingOff := true, false
		for waiting {
			select {
			case <-f.done:
				return true
			case <-p.e.stop:
				return false
			case err := <-refused:
				if backingOff = err != nil; backingOff {
					timer.Reset(Backoff(attempt))
				}
			case <-p.retry: // which may be about the frame before
				waiting = p.sent.Load() >= p.begun.Load()
			case <-p.leader:
				waiting = !backingOff
			case <-timer.C:
				waiting = false
			}
		}
	}
}

// epoch tells that a leadership has begun: frames sent before it are either applied by now or dead.
func (p *proposer) epoch(term uint64) {
	p.begun.Store(term)
	Signal(p.retry)
}

// close refuses new calls and answers all that wait: those in the queue were never handed over, of those in
// flight nobody knows.
func (p *proposer) close(cause error) {
	p.mu.Lock()
	if p.closed != nil {
		p.mu.Unlock()
		return
	}
	p.closed = cause
	waiting := p.queue
	p.queue, p.bytes = nil, 0
	f := p.flight
	p.flight = nil
	p.roomLocked()
	p.mu.Unlock()
	for _, c := range waiting {
		c.finish(state.Outcome{}, cause)
	}
	if f != nil {
		for _, c := range f.calls {
			c.finish(state.Outcome{}, cause)
		}
	}
}

// append hands a frame to raft.
func (l *leadership) append(data []byte) raft.ApplyFuture {
	l.stats.Proposals.Add(int64(len(data)))
	return l.raft.ApplyLog(raft.Log{Data: data, Extensions: state.AppendStamp(nil, l.stamp())}, time.Second)
}

// see returns once the state machine has met a frame, raft has refused it, or leadership is over, or ctx. That raft has
// committed it is not asked for: the state machine knows better.
func (l *leadership) see(ctx context.Context, fr *state.Frame, future raft.ApplyFuture) error {
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	stop := whenRefused(future, refuse)
	defer stop()
	began := time.Now()
	err := l.machine.Wait(ctx, l.over.Done(), func(st *state.State) bool {
		o := st.Origin(fr.Origin)
		return o != nil && (o.Incarnation > fr.Incarnation || o.Incarnation == fr.Incarnation && o.Last >= fr.Number)
	})
	if err == nil {
		l.stats.Commit.Add(time.Since(began))
	}
	return err
}

// whenRefused calls refuse if raft does not take an entry: while it hands leadership over, or is too busy to, or does not
// lead any more. The function returned ends the waiting for that, which raft alone does not always: when it shuts down
// it forgets what was committed and not applied yet. For such cases a future of raft's has the field ShutdownCh, which
// raft leaves empty in those of entries. Should it have none, the proposer's net still catches what was refused.
func whenRefused(future raft.Future, refuse context.CancelCauseFunc) (stop func()) {
	look := func() {
		if err := future.Error(); err != nil {
			refuse(fmt.Errorf("%w: raft: %w", state.ErrUnavailable, err))
		}
	}
	f := reflect.ValueOf(future)
	if f.Kind() != reflect.Pointer { // refused on the spot
		look()
		return func() {}
	}
	end := f.Elem().FieldByName("ShutdownCh")
	if !end.CanSet() || end.Type() != reflect.TypeFor[chan struct{}]() {
		return func() {}
	}
	over, ended := make(chan struct{}), make(chan struct{})
	end.Set(reflect.ValueOf(over))
	go func() {
		defer close(ended)
		look()
	}()
	return func() {
		close(over)
		<-ended
	}
}
