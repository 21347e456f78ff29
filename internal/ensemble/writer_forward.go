// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// largeBatch is the size from which a batch may still be on its way when it is due again.
const largeBatch = 4 << 10

// forwarding is a call that takes a batch to a leader.
type forwarding struct {
	leader  string
	batch   []byte
	timeout *time.Timer
}

// forward sends a batch to the leader. If an earlier copy is still coming in there, that
// one gets more time instead. Copies would share a narrow link, and each would time out.
func (w *Writer) forward(batch []byte) error {
	leader, patience := w.node.leader(), 2*proposer.Patience(len(batch))
	last := w.forwarding.Load()
	again := last != nil && last.leader == leader && bytes.Equal(last.batch, batch)
	if again && len(batch) >= largeBatch && w.stillArrives(leader) {
		last.timeout.Reset(patience)
		return nil
	}
	ctx, cancel := context.WithCancelCause(w.node.life.ctx)
	defer cancel(nil)
	f := &forwarding{leader, batch, time.AfterFunc(patience, func() { cancel(context.DeadlineExceeded) })}
	defer f.timeout.Stop()
	w.forwarding.Store(f)
	defer w.forwarding.CompareAndSwap(f, nil)
	w.stats.Forwards.Add(1)
	if _, err := w.peers.callLeader(ctx, kindForward, batch); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

func (w *Writer) stillArrives(leader string) bool {
	ctx, cancel := context.WithTimeout(w.node.life.ctx, proposer.ResendAfter)
	defer cancel()
	r, err := w.peers.call(ctx, leader, kindArriving, nil)
	return err == nil && r.Bool()
}

// handleArriving is the leader's side of stillArrives.
func (w *Writer) handleArriving(from string) []byte {
	last := w.peers.net.Arrival(from, kindForward).Last
	return response(nil, codec.AppendBool(nil, time.Since(last) < proposer.ResendAfter/2))
}

// handleForward appends the batch of another member. It checks the batch's form
// and sender, and leaves the requests to the state, except during a drain.
func (w *Writer) handleForward(from raftnet.Identity, data []byte) error {
	l := w.node.leadership.Load()
	if l == nil {
		return errNotLeader
	}
	if err := w.checkHistory(); err != nil { // the sender may not know yet, or be of an earlier release
		return err
	}
	f, err := state.ReadBatch(data)
	limit := state.MaxEntryBytes
	// The sender has checked that the format allows a large transaction.
	if len(f.Requests) == 1 && state.IsTxn(f.Requests[0]) {
		limit = state.MaxLargeEntryBytes
	}
	if err != nil || len(data) > limit {
		return state.ErrMarshalling
	}
	if f.Origin != from.ID || f.Incarnation != from.Incarnation {
		return state.ErrNoAuth
	}
	if err := checkDrain(w.node.machine, &f); err != nil {
		return err
	}
	var await func() error
	l.changes.forwarding.RLock()
	if err = w.peers.checkStorage(from); err == nil {
		await = w.appendBatch(l, data)
	}
	l.changes.forwarding.RUnlock()
	if err != nil {
		return err
	}
	return await()
}
