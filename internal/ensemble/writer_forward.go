// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

const (
	// largeBatch is the size from which a batch may still be in transit to the
	// leader when it is due to be sent again.
	largeBatch = 4 << 10

	// crawlLasts is how long doubtful evidence of a slow link (see crawl)
	// remains valid. Evidence is doubtful if the leader has not confirmed it,
	// or has since reported that no batch is arriving slowly. Such evidence is
	// not dropped immediately, because the leader's report may have been made
	// in the pause between two slow batches.
	crawlLasts = 4 * proposer.ResendAfter
)

// crawl is evidence that this member's batches reach the leader slowly, because
// its link has little bandwidth. Either the leader has reported that a batch
// arrived slowly, or the connections that carry a batch keep breaking.
type crawl struct {
	at      time.Time
	doubted bool // no leader has confirmed that the batch was slow, or one has denied it since
}

// forwarding is a call in progress that carries a batch to a leader.
type forwarding struct {
	leader  string
	timeout *time.Timer
}

// receipt identifies a batch to which the leader has responded. The batches
// before it have then usually arrived too.
type receipt struct{ term, number uint64 }

// forward sends a batch to the leader. If the leader is still receiving an
// earlier copy of the batch, forward extends the timeout of that copy instead
// of sending another. Several copies would compete for a low-bandwidth link,
// and all of them would time out.
func (w *Writer) forward(id batchID, batch []byte) error {
	leader, patience := w.node.leader(), 2*w.node.load.Stretch(proposer.Patience(len(batch)))
	running, _ := w.forwarding.Load(id)
	last, again := running.(*forwarding)
	if again && last.leader == leader && len(batch) >= largeBatch && w.stillArrives(leader) {
		last.timeout.Reset(patience)
		return nil
	}
	ctx, cancel := context.WithCancelCause(w.node.life.ctx)
	defer cancel(nil)
	f := &forwarding{leader, time.AfterFunc(patience, func() { cancel(context.DeadlineExceeded) })}
	defer f.timeout.Stop()
	w.forwarding.Store(id, f)
	defer w.forwarding.CompareAndDelete(id, f)
	w.stats.Forwards.Add(1)
	term := w.node.store.Term() // the receipt is per term, since a later leader may lack the batch
	r, err := w.peers.callLeader(ctx, kindForward, batch)
	if a := w.arrived.Load(); (a == nil || a.term != term || a.number < id.number) && w.peers.broke(leader, err) {
		w.noteBreak()
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	w.breaking.Store(nil)
	w.arrived.Store(&receipt{term, id.number})
	w.readArrival(&r)
	return nil
}

// noteBreak records that a connection broke while it carried a batch. If every
// attempt to send has ended this way for as long as proposer.ResendAfter, the
// link counts as slow (see crawl). A batch that merely waits for a disk does
// not make the link count as slow, because the leader responds immediately when
// it receives such a batch again.
func (w *Writer) noteBreak() {
	now := time.Now()
	w.breaking.CompareAndSwap(nil, &now)
	if since := w.breaking.Load(); since != nil && min(now.Sub(*since), w.proposer.Waited()) >= proposer.ResendAfter {
		w.crawled.Store(&crawl{now, true})
	}
}

func (w *Writer) stillArrives(leader string) bool {
	ctx, cancel := w.node.load.WithTimeout(w.node.life.ctx, proposer.ResendAfter)
	defer cancel()
	r, err := w.peers.call(ctx, leader, kindArrival, nil)
	return err == nil && w.readArrival(&r)
}

// arrival returns the leader's encoded report on a batch from the given member:
// whether bytes of it have arrived recently, and whether they arrived slowly.
// The sending member needs this report, because it cannot tell a slow link from
// a wait for a disk or a quorum.
func (w *Writer) arrival(from string) []byte {
	return encodeArrival(w.peers.net.Arrival(from, kindForward))
}

func encodeArrival(a raftnet.Arrival) []byte {
	if time.Since(a.Last) >= proposer.ResendAfter/2 {
		return nil // a leader of an earlier release also sends an empty response
	}
	return codec.AppendBool(nil, crawls(a))
}

func (w *Writer) readArrival(r *codec.Reader) (recent bool) {
	recent = r.Len() > 0
	if recent && r.Bool() {
		w.crawled.Store(&crawl{at: time.Now()})
	} else if c := w.crawled.Load(); c != nil && !c.doubted {
		w.crawled.CompareAndSwap(c, &crawl{c.at, true})
	}
	return recent
}

// crawls reports whether a call arrived so slowly that its link must have
// little bandwidth.
func crawls(a raftnet.Arrival) bool {
	took := a.Last.Sub(a.Began)
	return took >= slowAppend && float64(a.Bytes) < minSendRate*took.Seconds()
}

// lag returns how much longer than MaxLag this member's oldest write has been
// waiting, if the cause is a low-bandwidth link to the leader. Otherwise it
// returns 0.
//
// A delay in this member's writes matters because one of the waiting writes may
// be the release of a lock. If only a single large write is waiting, it holds
// up no other write, and lag returns 0.
func (w *Writer) lag() time.Duration {
	c := w.crawled.Load()
	if c == nil || c.doubted && time.Since(c.at) >= crawlLasts {
		return 0
	}
	waited := w.proposer.Waited()
	if waited <= time.Since(c.at) || w.proposer.Waiting() < 2 {
		return 0
	}
	// Subtract the allowance for busy hosts twice, because a write may wait for
	// the previous batch as well as for its own.
	return max(waited-MaxLag-2*w.node.load.Allowance(), 0)
}

// handleForward runs on the leader, and appends a batch from another member to
// the log. It checks the batch's encoding, size and sender, but leaves it to
// the state to validate the individual requests. The one exception is
// checkDrain, which applies during a restore.
func (w *Writer) handleForward(from raftnet.Identity, data []byte) error {
	l := w.node.leadership.Load()
	if l == nil {
		return errNotLeader
	}
	if err := w.checkHistory(); err != nil { // the sender may not know this yet, or may run an earlier release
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
	if err := l.awaitTurn(&f); err != nil {
		return err
	}
	if err := checkDrain(w.node.machine, &f); err != nil {
		return err
	}
	var await func() error
	l.changes.forwarding.RLock()
	if err = w.peers.checkStorage(from); err == nil {
		await = w.appendBatch(l, idOf(&f), data)
	}
	l.changes.forwarding.RUnlock()
	if err != nil {
		return err
	}
	return await()
}
