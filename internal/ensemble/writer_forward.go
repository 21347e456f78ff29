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
	// largeBatch is the size from which a batch may still be on its way when it is due again.
	largeBatch = 4 << 10

	// crawlLasts is how long a crawl outlasts a doubt, which may have come between two batches.
	crawlLasts = 4 * proposer.ResendAfter
)

// crawl is a leader's word that a batch has come in slowly, or else the sign of that: the
// connections that carry it keep breaking.
type crawl struct {
	at      time.Time
	doubted bool // no leader has confirmed that the batch was slow, or one has denied it since
}

// forwarding is a call that takes a batch to a leader.
type forwarding struct {
	leader  string
	timeout *time.Timer
}

// receipt names a batch that has got a response. Earlier ones have then usually arrived too.
type receipt struct{ term, number uint64 }

// forward sends a batch to the leader. If an earlier copy is still coming in there, that
// one gets more time instead. Copies would share a low-bandwidth link, and each would time out.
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
	term := w.node.store.Term() // a later leader may lack the batch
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

// noteBreak counts a batch as crawling once its connections have done nothing but break for long.
// One that only waits for a disk does not, because the leader responds to a copy at once.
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

// arrival is what the leader says of a member's batch: whether bytes have just come in, and
// whether slowly. The member cannot tell that from a wait for a disk or a quorum.
func (w *Writer) arrival(from string) []byte {
	return encodeArrival(w.peers.net.Arrival(from, kindForward))
}

func encodeArrival(a raftnet.Arrival) []byte {
	if time.Since(a.Last) >= proposer.ResendAfter/2 {
		return nil // an earlier release gives the same empty response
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

// crawls reports whether a call has come over a low-bandwidth link.
func crawls(a raftnet.Arrival) bool {
	took := a.Last.Sub(a.Began)
	return took >= slowAppend && float64(a.Bytes) < minSendRate*took.Seconds()
}

// lag returns by how much the wait of this member's writes exceeds MaxLag, if its low-bandwidth link
// is the cause. The release of a lock may be among them. A lone large write holds up nothing.
func (w *Writer) lag() time.Duration {
	c := w.crawled.Load()
	if c == nil || c.doubted && time.Since(c.at) >= crawlLasts {
		return 0
	}
	waited := w.proposer.Waited()
	if waited <= time.Since(c.at) || w.proposer.Waiting() < 2 {
		return 0
	}
	return max(waited-MaxLag-2*w.node.load.Allowance(), 0) // a write may wait for the batch before it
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
