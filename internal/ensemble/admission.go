// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk/internal/state"
)

// The proposer checks each write against the budget (see space.go) just before
// it packs the write. By then the member's earlier batches are applied, and a
// refusal keeps its place in the order of the answers.

const (
	// ampleBytes is more than a batch adds to the state and the log, parents
	// included. With so much left the proposer does not look at the requests.
	ampleBytes = 32 << 20

	// smallWrite is the largest request that is taken for a lease: a lock's
	// znode, or the renewal of a record.
	smallWrite = 1 << 10

	// Over the limit, small ephemerals are admitted while they add little to it,
	// or while there are few. The latter keeps locks working where the limit has
	// dropped far below the size.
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
	size int64 // of the state
}

func (a *allowance) ample() bool { return min(a.limit, a.room)-a.size >= ampleBytes }

// charge admits a request, or returns why not. If wait is true the request may
// fit once a compaction is done; with a nil error it may also go at once.
func (a *allowance) charge(st *state.State, raw []byte) (wait bool, err error) {
	q, _ := state.ReadRequest(raw) // the state refuses what cannot be read
	g, bytes := st.GrowthOf(&q), int64(len(raw))
	small := bytes <= smallWrite
	if after := a.size + g.Bytes; g.Bytes > 0 && after > a.limit {
		few := after <= a.limit+min(a.limit/32, maxLeaseMargin) || st.Size().Ephemerals < fewEphemerals
		if g.Lasting || !small || !few {
			return false, fmt.Errorf("the tree takes %d bytes, and %s allows %d: delete znodes, or raise that limit",
				a.size, a.why, a.limit)
		}
	}
	logged := bytes * int64(min(max(len(st.Servers), 1), maxWriters))
	if need := a.size + g.Bytes + logged; need > a.room {
		wait = need <= a.soon && (g.Stores || !small)
		if g.Stores && (g.Lasting || !small || logged > a.spare) {
			return wait, fmt.Errorf("the disk of %q is nearly full: delete znodes, or free space on it", a.member)
		}
	}
	a.budget, a.size = a.spend(bytes), a.size+g.Bytes
	return wait, nil
}

// admit returns once the call at the head of the queue may be packed, and
// marks those behind it that may go along. It refuses calls that there is no
// space for. It is false if the queue is empty, or the member stops.
func (p *proposer) admit() bool {
	e := p.e
	for e.life.Err() == nil {
		a := allowance{e.budget(true), e.size()}
		if p.screening = !a.ample(); !p.screening {
			p.stalled = time.Time{}
			return p.waiting(1)
		}
		calls := p.head()
		if len(calls) == 0 {
			return false
		}
		patience := maxSpaceWait
		if !p.stalled.IsZero() {
			patience -= time.Since(p.stalled)
		}
		fits := a.size+int64(maxWriters*len(calls[0].Raw)) <= a.room
		var wait bool
		var err error
		for _, c := range calls {
			e.machine.Read(func(st *state.State) { wait, err = a.charge(st, c.Raw) })
			if c.admitted = err == nil && (!wait || patience <= 0); !c.admitted {
				break
			}
		}
		switch {
		case calls[0].admitted:
			if fits {
				p.stalled = time.Time{}
			}
			return true
		case wait && patience > 0:
			p.awaitSpace(patience)
		default:
			p.reject(calls[0], err)
		}
	}
	return false
}

// head returns the calls that the next batch can have.
func (p *proposer) head() []*Call {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, _ := p.batchLocked(false)
	return slices.Clone(p.queue[:n])
}

// awaitSpace waits for a new budget.
func (p *proposer) awaitSpace(patience time.Duration) {
	if p.stalled.IsZero() {
		p.stalled = time.Now()
	}
	select {
	case <-p.e.space.changed:
	case <-time.After(patience):
	case <-p.e.stop:
	}
}

// reject answers a call with ErrNoSpace, unless its caller has withdrawn it.
func (p *proposer) reject(c *Call, why error) {
	if !p.withdraw(c) {
		return
	}
	p.e.stats.NoSpace.Add(1)
	p.e.stats.Failures.Add(1)
	if quiet, ok := p.e.space.warned.Tell(); ok {
		p.e.log.Warn("writes are refused for lack of space", "err", why, "more", quiet)
	}
	c.finish(state.Outcome{}, &Error{Code: state.ErrNoSpace, Err: why})
}
