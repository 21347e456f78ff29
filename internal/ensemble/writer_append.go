// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
)

// maxOvertake is how long the leader holds a batch that has arrived out of
// order, while it waits for the preceding batch from the same member.
const maxOvertake = proposer.ResendAfter / 2

// batchID identifies a batch. A batch that is sent again keeps its batchID.
type batchID struct {
	origin              string
	joined              state.Zxid
	incarnation, number uint64
}

func idOf(b *state.Batch) batchID { return batchID{b.Origin, b.Joined, b.Incarnation, b.Number} }

// appending tracks the batches that a leader has submitted to raft, and that
// are still waiting for a quorum.
type appending struct {
	batches    sync.Map     // maps a batchID to whether raft has accepted the batch
	overtaking atomic.Int32 // how many callers are waiting in awaitTurn
}

// awaitTurn waits until the batch that precedes b is in the log, and fails if
// that batch does not arrive within maxOvertake. A member's batches travel on
// separate connections, so they can reach the leader out of order.
//
// The wait is only an optimization. Without it, the state would ignore b, and
// b's member would send it again.
func (l *leadership) awaitTurn(b *state.Batch) error {
	if b.Number <= b.Acked+1 || b.Number > b.Acked+proposer.MaxInflight { // no earlier batch can be in flight
		return nil
	}
	before := idOf(b)
	before.number--
	ctx, cancel := context.WithTimeoutCause(l.ctx, maxOvertake, state.ErrUnavailable)
	defer cancel()
	l.appending.overtaking.Add(1)
	defer l.appending.overtaking.Add(-1)
	return l.await(ctx, func(st *state.State) bool {
		taken, _ := l.appending.batches.Load(before)
		o := st.Origin(b.Origin)
		return taken == true || o != nil && o.Incarnation == b.Incarnation && o.Last >= before.number
	})
}

// appendBatch submits a batch to raft. The caller must call the returned
// function, which waits until raft has applied or rejected the batch.
//
// If another copy of the batch is still waiting for a quorum, appendBatch does
// not append it again. Otherwise the log could grow faster than a low-bandwidth
// link can replicate it.
func (w *Writer) appendBatch(l *leadership, id batchID, data []byte) (await func() error) {
	if _, waits := l.appending.batches.LoadOrStore(id, false); waits {
		return func() error { return nil }
	}
	w.stats.Proposals.Add(int64(len(data)))
	future, began := l.append(data), time.Now()
	l.appending.batches.Store(id, !refused(future))
	if l.appending.overtaking.Load() > 0 {
		w.node.machine.Wake()
	}
	return func() error {
		defer l.appending.batches.Delete(id)
		err := awaitFuture(l.ctx, future)
		if err == nil {
			w.stats.Commit.Add(time.Since(began))
		}
		return l.orDeposed(err)
	}
}

// batchOrigin tells the leader's group commit which member a log entry came
// from, and whether that member is busy, meaning likely to send again soon.
// Group commit delays the next flush so that it can include the next batches of
// busy members. A member with several batches in flight is never reported as
// busy, because it sends its next batch without waiting for the flush.
func batchOrigin(l *raft.Log) raftstore.Origin {
	b, err := state.ReadBatch(l.Data)
	if err != nil {
		return raftstore.Origin{}
	}
	busy := len(b.Requests) >= proposer.BusyCalls && b.Number == b.Acked+1
	return raftstore.Origin{Member: b.Origin, Busy: busy, Lone: len(b.Requests) == 1}
}
