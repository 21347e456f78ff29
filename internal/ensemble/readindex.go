// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

const (
	// roundTimeout bounds one round.
	roundTimeout = 2 * time.Second

	// maxRounds is how many rounds overlap on far links and on busy hosts. There a caller
	// would lose a round trip, or seconds, by waiting for the end of one.
	maxRounds = 4

	// maxTermCalls is how many calls of rounds are under way to one voter. Those to a distant
	// voter outlast their rounds, and would otherwise take all connections from other calls.
	maxTermCalls = 2 * maxRounds

	// maxCatchUp is how long a local read waits for entries that are committed.
	maxCatchUp = time.Millisecond

	// firstElections is how many election timeouts an ensemble that starts may
	// take to have a leader (P20).
	firstElections = 10
)

// ReadIndex finds out how far the log is committed, for linearizable reads and for
// leases. In a round the leader notes its commit index, and a quorum confirms that
// it still leads (D15).
//
// Invariant: a caller shares only a round that begins after its call.
type ReadIndex struct {
	node  *node
	peers *peers
	roles *RoleTracker
	stats *Counters

	started       time.Time
	wholeSnapshot bool         // the member has started from a snapshot of its whole log
	current       atomic.Bool  // it has been up to date since it started
	lastCall      atomic.Int64 // how long its last call to a leader has taken
	trip          roundTrip

	currentMu sync.RWMutex // guards currentAt
	currentAt instant      // when the member's newest successful barrier began; see readindex_freshness.go

	mu      sync.Mutex // guards the fields below
	next    *round
	running int       // goroutines in runRounds
	began   time.Time // of the newest round
}

type round struct {
	done chan struct{}
	zxid state.Zxid
	term uint64 // in which this member led; 0 if it called the leader
	err  error
}

// Barrier returns once this member has applied every write that was acknowledged
// anywhere before the call.
func (r *ReadIndex) Barrier(ctx context.Context) error {
	r.stats.Linear.Add(1)
	r.stats.Waiting.Add(1)
	defer r.stats.Waiting.Add(-1)
	life := r.node.life
	for attempt := 0; ; attempt++ {
		switch {
		case r.tryBarrier(ctx) == nil:
			return nil
		case life.ctx.Err() != nil:
			return state.ErrClosed
		case ctx.Err() != nil:
			return &zkerr.Error{Op: "barrier", Code: state.ErrUnavailable, Err: r.roles.explainWait(ctx)}
		}
		life.sleep(ctx, wait.Backoff(attempt))
	}
}

// tryBarrier is one attempt at a Barrier.
func (r *ReadIndex) tryBarrier(ctx context.Context) error {
	began := r.node.now()
	zxid, _, err := r.confirm(ctx)
	if err != nil {
		return err
	}
	r.stats.knowCommitted(zxid)
	if err := r.node.await(ctx, func(st *state.State) bool { return st.Zxid >= zxid }); err != nil {
		return err
	}
	r.markCurrent()
	r.recordCurrentAt(began)
	return nil
}

// Ready is Barrier, and also waits until the RoleTracker names the leader.
func (r *ReadIndex) Ready(ctx context.Context) error {
	for {
		if err := r.Barrier(ctx); err != nil || r.roles.Role().Leader != "" {
			return err
		}
		r.node.life.sleep(ctx, retryEvery)
	}
}

// Current reports whether this member has been up to date since it started.
func (r *ReadIndex) Current() bool { return r.current.Load() }

// awaitCurrent returns once this member has been up to date, or false once ctx is
// done. It is not counted as a read, and asks nothing while there is no leader.
func (r *ReadIndex) awaitCurrent(ctx context.Context) bool {
	for attempt := 0; !r.Current() && ctx.Err() == nil; {
		if info, changed := r.roles.Watch(); info.Leader == "" {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		} else if r.tryBarrier(ctx) != nil {
			wait.Sleep(ctx, wait.Backoff(attempt))
			attempt++
		}
	}
	return r.Current()
}

func (r *ReadIndex) markCurrent() {
	if !r.current.Load() { // every read loads this flag, and a needless store would evict its cache line
		r.current.Store(true)
	}
}

// Readable returns once local reads show what the ensemble has committed, if
// perhaps not the latest of it. A member that has just started has applied only
// its snapshot: no log entry counts before a leader says so. Readable waits for
// the first election. After that it fails with ErrUnavailable without a leader.
func (r *ReadIndex) Readable(ctx context.Context) error {
	if r.Current() || r.wholeSnapshot {
		return nil
	}
	starting, cancel := context.WithDeadline(ctx, r.started.Add(firstElections*r.node.cfg.Election))
	defer cancel()
	if starting.Err() == nil && r.Barrier(starting) == nil {
		return nil
	}
	led, stop := r.roles.WhileLeaderKnown(ctx)
	defer stop()
	err := r.Barrier(led)
	if err != nil && ctx.Err() == nil && led.Err() != nil {
		why := "this member has not caught up since it started; " + r.roles.Leaderless()
		return &zkerr.Error{Code: state.ErrUnavailable, Err: errors.New(why)}
	}
	return err
}

// CatchUp waits a moment for entries that the leader has reported as committed. A
// client that writes on another member, and then reads on this one, arrives a few
// microseconds after the commit notice.
func (r *ReadIndex) CatchUp(ctx context.Context) {
	runtime.Gosched() // the goroutine that reads the notice may not have run yet
	n := r.node
	commit := n.leaderCommit.Load()
	if commit <= n.applied.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxCatchUp)
	defer cancel()
	last := n.store.LastCommand(commit)
	if n.await(ctx, func(*state.State) bool { return n.applied.Load() >= last }) != nil {
		n.leaderCommit.CompareAndSwap(commit, 0) // spare other reads the same wait
	}
}

// confirm returns a zxid that covers all writes acknowledged before the call. term
// is that of this member's leadership, or 0 if another member leads.
func (r *ReadIndex) confirm(ctx context.Context) (zxid state.Zxid, term uint64, err error) {
	r.mu.Lock()
	if r.running == 0 || r.next == nil && r.running < maxRounds && (r.trip.far() > 0 || r.node.load.Allowance() > 0) {
		if !r.node.life.Spawn(r.runRounds) {
			r.mu.Unlock()
			return 0, 0, state.ErrClosed
		}
		r.running++
	}
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	next := r.next
	r.mu.Unlock()
	select {
	case <-next.done:
		return next.zxid, next.term, next.err
	case <-ctx.Done():
		return 0, 0, wait.Cause(ctx)
	}
}

// runRounds runs one round after the other, until no caller waits.
func (r *ReadIndex) runRounds() {
	for {
		r.mu.Lock()
		next := r.next
		if next == nil {
			r.running--
			r.mu.Unlock()
			return
		}
		// Rounds in a burst would leave a gap of a whole round trip.
		if early := r.trip.far()/maxRounds - time.Since(r.began); early > 0 && r.node.life.ctx.Err() == nil {
			r.mu.Unlock()
			wait.Sleep(r.node.life.ctx, early)
			continue
		}
		began := time.Now()
		r.next, r.began = nil, began
		r.mu.Unlock()
		if l := r.node.leadership.Load(); l != nil {
			next.term = l.term
			next.zxid, next.err = r.runRound(l)
		} else {
			next.err = r.roles.whileSameLeader(r.node.life.ctx, func(ctx context.Context) (err error) {
				next.zxid, err = r.callLeader(ctx)
				return err
			})
		}
		if next.err == nil {
			r.trip.add(time.Since(began))
		}
		close(next.done)
	}
}

func (r *ReadIndex) runRound(l *leadership) (zxid state.Zxid, err error) {
	n := r.node
	ctx, cancel := n.load.WithTimeout(l.ctx, roundTimeout)
	defer cancel()
	if err := l.awaitEpoch(ctx); err != nil {
		return 0, err
	}
	committed := n.raft.CommitIndex()
	confirmed := n.quorumAgrees(ctx, n.voters(), func(id string) bool {
		if id == n.cfg.ID {
			return n.store.Term() == l.term
		}
		calls := l.termCallsTo(id)
		select {
		case calls <- struct{}{}:
			defer func() { <-calls }()
		case <-ctx.Done():
			return false
		}
		// Canceling a call closes its connection, so this one may outlast the round and the leadership.
		calling, cancel := n.load.WithTimeout(n.life.ctx, roundTimeout+r.peers.linkAllowance(id))
		defer cancel()
		var term uint64
		// Without retries, a broken connection could leave the round waiting for a dead voter.
		err := r.peers.outlastBreaks(ctx, id, func() (err error) {
			term, err = r.callTerm(calling, id)
			return err
		})
		return err == nil && term == l.term
	})
	if !confirmed {
		return 0, l.orDeposed(cmp.Or(wait.Cause(ctx), errNotLeader))
	}
	return r.awaitApplied(ctx, l, committed)
}

// termCallsTo returns a channel that holds a token for each call of a round to a voter.
func (l *leadership) termCallsTo(id string) chan struct{} {
	calls, ok := l.termCalls.Load(id)
	if !ok {
		calls, _ = l.termCalls.LoadOrStore(id, make(chan struct{}, maxTermCalls))
	}
	return calls.(chan struct{})
}

// awaitApplied returns the leader's zxid once it has applied the log up to a commit index.
func (r *ReadIndex) awaitApplied(ctx context.Context, l *leadership, committed uint64) (zxid state.Zxid, err error) {
	n := r.node
	index := n.store.LastCommand(committed)
	err = l.await(ctx, func(st *state.State) bool {
		zxid = st.Zxid
		return n.applied.Load() >= index
	})
	return zxid, err
}

// callLeader asks the leader for the committed zxid, and waits longer after a
// slow call. A timeout closes the connection, so on a slow link each further call
// would have to dial, and would time out too.
func (r *ReadIndex) callLeader(ctx context.Context) (state.Zxid, error) {
	began := time.Now()
	timeout := min(max(roundTimeout, 3*time.Duration(r.lastCall.Load())), 3*roundTimeout)
	ctx, cancel := r.node.load.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := r.peers.callLeader(ctx, kindReadIndex, codec.AppendUvarint(nil, r.node.store.Term()))
	r.lastCall.Store(int64(time.Since(began)))
	if err != nil {
		return 0, err
	}
	z := readCommitted(&body)
	if err := body.Done(); err != nil {
		return 0, err
	}
	r.node.owe(z)
	return z, nil
}

func appendCommitted(b []byte, z state.Zxid) []byte { return codec.AppendVarint(b, int64(z)) }
func readCommitted(r *codec.Reader) state.Zxid      { return state.Zxid(r.Varint()) }

func (r *ReadIndex) handleReadIndex(ctx context.Context, from witness) []byte {
	l := r.node.leadership.Load()
	if l == nil {
		return response(errNotLeader, nil)
	}
	zxid, err := r.confirmFor(ctx, l, from)
	return response(err, appendCommitted(nil, zxid))
}

// termAnswer is the response to kindTerm.
type termAnswer struct{ nonce, term uint64 }

func appendTermAnswer(b []byte, a termAnswer) []byte {
	return codec.AppendUvarint(codec.AppendUint64(b, a.nonce), a.term)
}

func readTermAnswer(r *codec.Reader) termAnswer {
	return termAnswer{nonce: r.Uint64(), term: r.Uvarint()}
}

// callTerm asks a voter for its term. The nonce keeps a late response from
// counting for a later round.
func (r *ReadIndex) callTerm(ctx context.Context, id string) (uint64, error) {
	nonce := Nonce()
	body, err := r.peers.call(ctx, id, kindTerm, codec.AppendUint64(nil, nonce))
	if err != nil {
		return 0, err
	}
	answer := readTermAnswer(&body)
	if body.Done() != nil || answer.nonce != nonce {
		return 0, state.ErrMarshalling
	}
	return answer.term, nil
}

func (r *ReadIndex) handleTerm(body *codec.Reader) []byte {
	nonce := body.Uint64()
	if body.Done() != nil {
		return response(state.ErrMarshalling, nil)
	}
	return response(nil, appendTermAnswer(nil, termAnswer{nonce: nonce, term: r.node.store.Term()}))
}
