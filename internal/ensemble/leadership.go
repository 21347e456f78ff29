// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// leadership is one term of this member as the leader. It appends entries, and
// carries what the parts must forget when the term ends. Each of those things has
// its own lock and one owner.
//
// Invariant: the epoch is the first entry that a leadership appends.
type leadership struct {
	node  *node
	clock *clock
	term  uint64
	began time.Time

	ctx    context.Context // canceled when the leadership is over
	cancel context.CancelFunc
	opened chan struct{} // closed when raft has taken the epoch
	ended  chan struct{} // closed when its goroutine has returned

	format  atomic.Uint64                // the newest format that every member supports
	awaited atomic.Pointer[awaitedEntry] // see commitLag

	overtaken overtakenWrites // see Leases.due

	leases    *lease.Table  // owned by Leases
	appending appending     // owned by Writer
	termCalls sync.Map      // owned by ReadIndex
	changes   changeState   // owned by changer
	joins     *joinQueue    // owned by Membership
	transfer  transferState // owned by transferer
	seeds     partialList   // owned by pilot.watchHistories
}

func newLeadership(n *node, c *clock, term uint64) *leadership {
	l := &leadership{
		node: n, clock: c, term: term, began: time.Now(),
		opened: make(chan struct{}), ended: make(chan struct{}),
		leases: lease.NewTable(), joins: newJoinQueue(),
	}
	l.ctx, l.cancel = context.WithCancel(n.life.ctx)
	l.format.Store(1)
	return l
}

// openEpoch publishes the leadership, appends the epoch, and waits until the entry
// is applied. It returns false if the leadership ends first.
//
// It publishes first, because raft may commit the epoch before this goroutine runs
// again. The other members then need its commit notice, and resend their writes.
func (l *leadership) openEpoch(members []state.Member, published func()) bool {
	n := l.node
	data := state.AppendEpoch(nil, &state.Epoch{Cluster: newClusterID(), Members: members})
	open := sync.OnceFunc(func() { close(l.opened) })
	for l.current() {
		n.leadership.CompareAndSwap(nil, l)
		// Writes stay blocked until raft has taken the epoch, however long raft is busy.
		if refused(l.propose(data)) {
			wait.Sleep(l.ctx, retryEvery)
			continue
		}
		open()
		published()
		if !l.current() {
			break
		}
		ctx, cancel := n.load.WithTimeout(l.ctx, proposer.ResendAfter)
		err := l.awaitEpoch(ctx)
		cancel()
		if err == nil {
			l.clock.raise(n.appliedStamp()) // the whole log is applied by now
			return true
		}
	}
	n.leadership.CompareAndSwap(l, nil)
	return false
}

// current reports whether the leadership goes on, and raft still leads in its term.
func (l *leadership) current() bool {
	return l.ctx.Err() == nil && l.node.leadsIn(l.term)
}

// newClusterID is an id for the ensemble. Only that of the first epoch counts.
func newClusterID() string {
	b := make([]byte, 16)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// awaitEpoch waits until the epoch is applied. Before that the leader's state may
// lack entries of earlier terms.
func (l *leadership) awaitEpoch(ctx context.Context) error {
	return l.await(ctx, func(st *state.State) bool { return st.Term >= l.term })
}

// await waits for a condition of the state, or until the leadership is over.
func (l *leadership) await(ctx context.Context, reached func(*state.State) bool) error {
	return l.orDeposed(l.node.machine.Wait(ctx, l.ctx.Done(), reached))
}

// orDeposed turns an error into errNotLeader if the leadership is over.
func (l *leadership) orDeposed(err error) error {
	if err != nil && l.ctx.Err() != nil {
		return errNotLeader
	}
	return err
}

// awaitedEntry is an entry whose arrival is being timed.
type awaitedEntry struct {
	index uint64
	since time.Time
}

// commitLag returns for how long an entry has been waiting for its quorum, counting from
// the first call that saw it.
func (l *leadership) commitLag() time.Duration {
	if e := l.awaited.Load(); e != nil && e.index > l.node.raft.CommitIndex() {
		return time.Since(e.since)
	}
	l.awaited.Store(&awaitedEntry{l.node.raft.LastIndex(), time.Now()})
	return 0
}

// raiseFormat has the stamps from now on name at least this format.
func (l *leadership) raiseFormat(format uint64) { l.format.Store(max(l.format.Load(), format)) }

// stamp is what the leader adds to an entry.
func (l *leadership) stamp() state.Stamp {
	n := l.node
	st := l.clock.stamp(n.appliedStamp())
	st.Quota, st.NoTTL = n.cfg.EnforceQuota, n.cfg.RefuseTTL
	st.Format, st.Check = l.format.Load(), n.machine.Checkpoint()
	return st
}

// committedTime returns the time to tell the members, or 0 while it includes a jump that may not
// be committed. The next leader might not make that jump, and a member's time never goes back.
func (l *leadership) committedTime() int64 {
	var applied int64
	var term uint64
	l.node.machine.Read(func(st *state.State) { applied, term = st.Now, st.Term })
	if st := l.clock.stamp(applied); term >= l.term && st.ClockStep == (state.ClockStep{}) {
		return st.Now
	}
	return 0
}

// append hands a command to raft, behind the epoch.
func (l *leadership) append(data []byte) raft.Future {
	select {
	case <-l.opened:
	case <-l.ctx.Done():
	}
	return l.propose(data)
}

// propose stamps a command, and gives raft a second to take it on an idle host.
func (l *leadership) propose(data []byte) raft.Future {
	entry := raft.Log{Data: data, Extensions: state.AppendStamp(nil, l.stamp())}
	return l.submit(func() raft.Future { return l.node.raft.ApplyLog(entry, l.node.load.Stretch(time.Second)) })
}

// submit makes a call that gives raft an entry. It refuses during a transfer.
// It also refuses once the leadership is over, because the entry could get into
// a later term, ahead of that term's epoch.
func (l *leadership) submit(call func() raft.Future) raft.Future {
	l.transfer.proposing.Add(1)
	defer l.transfer.proposing.Add(-1)
	switch {
	case l.transfer.current.Load() != nil:
		return refusedEntry{raft.ErrLeadershipTransferInProgress}
	case !l.current():
		return refusedEntry{raft.ErrNotLeader}
	}
	return call()
}

// refusedEntry is the future of an entry that raft was not given.
type refusedEntry struct{ why error }

func (r refusedEntry) Error() error { return r.why }

// refused reports, without waiting, that an entry has not reached raft's main
// goroutine. It goes by the future's type: refusedEntry and raft's errorFuture
// are structs, and the future of an accepted entry is a pointer.
func refused(future raft.Future) bool { return reflect.TypeOf(future).Kind() != reflect.Pointer }

// awaitFuture returns once raft has applied an entry, or ctx ends. It fails if raft
// does not take the entry: during a transfer, when it is too busy, or when it no
// longer leads.
//
// A future's Error can block for ever, because raft forgets committed entries at
// its shutdown. Futures have the field ShutdownCh for that, but raft leaves it nil
// for entries, so this sets it. Without the field it returns nil at once, and the
// caller's own timeout catches a rejected entry.
func awaitFuture(ctx context.Context, future raft.Future) error {
	if !refused(future) {
		field := reflect.ValueOf(future).Elem().FieldByName("ShutdownCh")
		if !field.CanSet() || field.Type() != reflect.TypeFor[chan struct{}]() {
			return nil
		}
		stopped := make(chan struct{})
		field.Set(reflect.ValueOf(stopped))
		defer context.AfterFunc(ctx, func() { close(stopped) })()
	}
	switch err := future.Error(); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	default:
		return fmt.Errorf("%w: raft: %w", state.ErrUnavailable, err)
	}
}
