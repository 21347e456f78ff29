// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"time"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// The proposer checks each write against the budget (see space.go) just before
// it packs the write. Unless space is ample, it first waits until the member's
// earlier batches are applied. So a refusal keeps its place in the order of the answers.

const (
	// ampleBytes is more than a batch adds to the state and the log, parents
	// included. With so much left the proposer does not look at the requests.
	// Where values are large, it takes room for ampleValues of them.
	ampleBytes  = 32 << 20
	ampleValues = 2 * (1 + maxWriters)

	// smallWrite is the largest request that may still pass when space is
	// short. It is enough for a lock's znode, or the renewal of a record.
	smallWrite = 1 << 10

	// Over the limit, small ephemerals are admitted while they add little to it,
	// or while there are few: fewEphemerals, and as many as fit into that margin. The
	// latter keeps locks and workers going where the limit has dropped far below the size.
	maxLeaseMargin = 16 << 20
	fewEphemerals  = 1000

	// maxWriters is for how many members a write leaves room. Each of them may
	// admit one against the same budget at the same time.
	maxWriters = 3

	// maxSpaceWait is how long writes wait for compaction to make room.
	maxSpaceWait = 5 * time.Second
)

// allowance is a budget that writes are charged to, one after the other.
type allowance struct {
	budget
	size    int64 // of the state
	unknown bool  // the member has just started, so budget and size may be wrong
}

// ample reports whether any batch fits, after those in flight with so many bytes.
func (a *allowance) ample(maxValue, inflight int) bool {
	need := max(ampleBytes, ampleValues*int64(maxValue)) + int64(inflight)*(ampleBytes/state.MaxBatchBytes)
	return !a.unknown && min(a.limit, a.room)-a.size >= need
}

// charge admits a request, or returns why not. If wait is true the request may
// fit once a compaction is done, or the budget is known; with a nil error it may
// also go at once.
func (a *allowance) charge(st *state.State, raw []byte) (wait bool, err error) {
	q, _ := state.ReadRequest(raw) // the state refuses what cannot be read
	g, bytes := st.GrowthOf(&q), int64(len(raw))
	if a.unknown && g.Stores {
		return true, nil
	}
	small := bytes <= smallWrite
	// A BackupGate has judged the whole backup, so its parts need only room on the disk.
	if after := a.size + g.Bytes; g.Bytes > 0 && after > a.limit && q.Kind != state.ReqPart {
		margin := min(a.limit/32, maxLeaseMargin)
		few := after <= a.limit+margin || int64(st.Size().Ephemerals) < fewEphemerals+margin/smallWrite
		if g.Lasting || !small || !few {
			return false, errors.New(a.atLimit(a.size))
		}
	}
	logged := bytes * int64(min(max(len(st.Servers), 1), maxWriters))
	if need := a.size + g.Bytes + logged; need > a.room {
		wait = need <= a.soon && (g.Stores || !small)
		if g.Stores && (g.Lasting || !small || logged > a.spare) {
			return wait, errors.New(a.diskFull())
		}
	}
	a.budget, a.size = a.spend(bytes), a.size+g.Bytes
	return wait, nil
}

// admission is the proposer's gate. It runs on the proposer's goroutine.
type admission struct {
	node  *node
	space *Space
	stats *Counters

	left    allowance // as of the last call of Ample
	stalled time.Time // since when writes wait for space; zero if they do not
	warned  logging.Limit
}

// Ample implements proposer.Gate.
func (g *admission) Ample(inflight int) bool {
	unknown := !g.space.knowsEnough() // this is read first, so that the budget and the size are at least as new
	g.left = allowance{g.space.budget(true), g.space.size(), unknown}
	if !g.left.ample(g.node.cfg.MaxValueSize, inflight) {
		return false
	}
	g.stalled = time.Time{}
	return true
}

// Admit implements proposer.Gate. If a compaction will make room, it waits for a
// new budget.
func (g *admission) Admit(calls []*Call) (n int, err error) {
	a, timeout := g.left, maxSpaceWait
	if !g.stalled.IsZero() {
		timeout -= time.Since(g.stalled)
	}
	a.unknown = a.unknown && timeout > 0
	fits := a.size+int64(maxWriters*len(calls[0].Raw)) <= a.room
	var wait bool
	for ; n < len(calls); n++ {
		g.node.machine.Read(func(st *state.State) { wait, err = a.charge(st, calls[n].Raw) })
		if err != nil || wait && timeout > 0 {
			break
		}
	}
	switch {
	case n > 0:
		if fits {
			g.stalled = time.Time{}
		}
		return n, nil
	case wait && timeout > 0:
		g.awaitBudget(timeout)
		return 0, nil
	}
	g.stats.NoSpace.Add(1)
	if more, ok := g.warned.Allow(); ok {
		g.node.log.Warn("out of space: rejecting writes", "err", err, "more", more)
	}
	return 0, &zkerr.Error{Code: state.ErrNoSpace, Err: err}
}

func (g *admission) awaitBudget(timeout time.Duration) {
	if g.stalled.IsZero() {
		g.stalled = time.Now()
	}
	select {
	case <-g.space.changed:
	case <-time.After(timeout):
	case <-g.node.life.done():
	}
}
