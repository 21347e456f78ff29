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

// maxOvertake is how long a batch waits on the leader for the one that it has overtaken.
const maxOvertake = proposer.ResendAfter / 2

// batchID is the same for all copies of a batch.
type batchID struct {
	origin              string
	joined              state.Zxid
	incarnation, number uint64
}

func idOf(b *state.Batch) batchID { return batchID{b.Origin, b.Joined, b.Incarnation, b.Number} }

// appending has the batches that wait for a quorum under one leadership.
type appending struct {
	batches    sync.Map     // by batchID, whether raft has taken the batch
	overtaking atomic.Int32 // callers in awaitTurn
}

// awaitTurn returns once the batch before b is in the log, and fails if that does not come.
// Batches travel on separate connections, so one may overtake another. Waiting only saves
// time: the state would ignore b, and its member would send it again.
func (l *leadership) awaitTurn(b *state.Batch) error {
	if b.Number <= b.Acked+1 || b.Number > b.Acked+proposer.MaxInflight { // no batch of a window precedes it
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

// appendBatch returns a function that waits until raft has applied a batch, or rejected
// it. The caller must call that. A copy of a batch that still waits for its quorum is not
// appended, because the log would then grow faster than a low-bandwidth link carries it.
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

// batchOrigin describes an entry for the leader's group commit. A member whose batches
// overlap is not awaited, because it does not wait for the round either.
func batchOrigin(l *raft.Log) raftstore.Origin {
	b, err := state.ReadBatch(l.Data)
	if err != nil {
		return raftstore.Origin{}
	}
	busy := len(b.Requests) >= proposer.BusyCalls && b.Number == b.Acked+1
	return raftstore.Origin{Member: b.Origin, Busy: busy, Lone: len(b.Requests) == 1}
}
