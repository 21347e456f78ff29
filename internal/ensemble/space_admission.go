// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/zkerr"
)

// This file rejects writes for which there is no space. The proposer checks
// each write against the budget (see space.go) just before it packs the write
// into a batch.
//
// Unless space is ample, the proposer first waits until the member's earlier
// batches have been applied. A rejected write therefore gets its error only
// after the earlier writes have got their results.
//
// Because this check happens outside the log, it needs no new data format, but
// the limit is not exact.

const (
	// ampleBytes is how much space must be left for the proposer to skip
	// checking individual requests. It is more than one batch can add to the
	// state and the log, including parent znodes that the batch creates. If
	// Config.MaxValueSize is large, there must also be room for ampleValues
	// values of that size.
	ampleBytes  = 32 << 20
	ampleValues = 2 * (1 + maxWriters)

	// smallWrite is the size of the largest request that may still be admitted
	// when space is short. It is enough to create a lock's znode, or to renew a
	// record.
	smallWrite = 1 << 10

	// When the tree is over its size limit, a small ephemeral znode can still
	// be created in two cases:
	//
	//   - The tree exceeds its size limit only by a small margin. That margin
	//     is 1/32 of the limit, and at most maxLeaseMargin.
	//   - The tree has few ephemerals, however far it exceeds the limit. There
	//     must be fewer than fewEphemerals + margin/smallWrite of them. This
	//     keeps locks and workers running if the limit has dropped far below
	//     the tree's size.
	maxLeaseMargin = 16 << 20
	fewEphemerals  = 1000

	// maxWriters is the number of members that are assumed to write at the same
	// time. Each member admits writes against its own copy of the budget, so a
	// write is admitted only if there is room in the log for up to this many
	// writes of its size.
	maxWriters = 3

	// maxSpaceWait is how long writes wait for compaction to make room.
	maxSpaceWait = 5 * time.Second
)

// allowance is a working copy of the budget, from which the cost of each
// admitted write is deducted in turn.
type allowance struct {
	budget
	size    int64 // the size of the state, including the admitted writes
	unknown bool  // the member has just started, so budget and size may be wrong
}

// ample reports whether there is room for any possible batch, in addition to
// the batches in flight, which have inflight bytes in total.
func (a *allowance) ample(maxValue, inflight int) bool {
	need := max(ampleBytes, ampleValues*int64(maxValue)) + int64(inflight)*(ampleBytes/state.MaxBatchBytes)
	return !a.unknown && min(a.limit, a.room)-a.size >= need
}

// charge decides whether there is space for one request. It deducts the cost of
// a request that fits, and returns an error that explains why any other request
// does not.
//
// The boolean result is true if the caller should wait and try again, because
// the request may fit once a compaction has finished or the budget is known.
// Waiting is optional if the error is nil: the caller may then send the request
// immediately instead.
func (a *allowance) charge(st *state.State, raw []byte) (wait bool, err error) {
	q, _ := state.ReadRequest(raw) // the state machine will reject a malformed request
	g, bytes := st.GrowthOf(&q), int64(len(raw))
	if a.unknown && g.Stores {
		return true, nil
	}
	small := bytes <= smallWrite
	// The parts of a backup are exempt from the size limit, because a
	// BackupGate has already checked the backup as a whole. They only need room
	// on the disk.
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

// admission implements proposer.Gate by checking writes against the space
// budget. Its methods run on the proposer's goroutine.
type admission struct {
	node  *node
	space *Space
	stats *Counters

	left    allowance // as of the last call of Ample
	stalled time.Time // when writes began to wait for space; zero if they are not waiting
	warned  logging.Limit
}

// Ample implements proposer.Gate.
func (g *admission) Ample(inflight int) bool {
	// knowsEnough is called first, so that the budget and the size are at least
	// as recent as its result.
	unknown := !g.space.knowsEnough()
	g.left = allowance{g.space.budget(true), g.space.size(), unknown}
	if !g.left.ample(g.node.cfg.MaxValueSize, inflight) {
		return false
	}
	g.stalled = time.Time{}
	return true
}

// Admit implements proposer.Gate. If the first call does not fit now but will
// fit after a compaction, Admit waits for an updated budget, and then returns 0
// and nil so that the proposer asks again.
func (g *admission) Admit(calls []*Call) (n int, err error) {
	a, timeout := g.left, maxSpaceWait
	if !g.stalled.IsZero() {
		timeout -= time.Since(g.stalled)
	}
	a.unknown = a.unknown && timeout > 0
	fits := a.size+int64(maxWriters*len(calls[0].Raw)) <= a.room
	var wait bool
	for ; n < len(calls); n++ {
		g.node.machine.ReadAny(func(st *state.State) { wait, err = a.charge(st, calls[n].Raw) })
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
