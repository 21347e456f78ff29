// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
)

// MaxLag is for how long a member that works may leave a committed write unapplied.
const MaxLag = 5 * time.Second

// ErrBehind is why a member that lags by more serves no client.
var ErrBehind = errors.New("this member is behind: it does not apply what is committed, or its writes pile up")

// backlog has the writes that a leader has reported as committed, and that this member
// has not applied. Each keeps its own time. Otherwise a member that applies in rare
// bursts would seem current after each. The zero value has none.
type backlog struct {
	mu   sync.Mutex  // guards owed
	owed []owedWrite // the oldest first
}

type owedWrite struct {
	zxid  state.Zxid
	since time.Time
}

// owe notes that this member has to apply the writes up to a zxid. That zxid replaces
// any higher one, so 0 clears the backlog.
func (n *node) owe(zxid state.Zxid) {
	b, applied := &n.backlog, n.zxid()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trimLocked(applied, n.load.Stretch(MaxLag))
	for i := range b.owed {
		b.owed[i].zxid = min(b.owed[i].zxid, zxid)
	}
	if last := len(b.owed) - 1; last < 0 || b.owed[last].zxid < zxid && time.Since(b.owed[last].since) >= shortLag/2 {
		b.owed = append(b.owed, owedWrite{zxid, time.Now()})
	}
}

// trimLocked drops the writes that are applied. Of the overdue ones it keeps the newest,
// which bounds the list.
func (b *backlog) trimLocked(applied state.Zxid, overdue time.Duration) {
	for len(b.owed) > 0 && b.owed[0].zxid <= applied || len(b.owed) > 1 && time.Since(b.owed[1].since) >= overdue {
		b.owed = slices.Delete(b.owed, 0, 1)
	}
}

// lag returns for how long this member has known of a write, and not applied it. Above
// MaxLag it is not exact. What busy hosts explain does not count.
func (n *node) lag() time.Duration {
	b, applied := &n.backlog, n.zxid()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trimLocked(applied, n.load.Stretch(MaxLag))
	if len(b.owed) == 0 {
		return 0
	}
	// 0 would mean no backlog, and a coarse clock may not have moved.
	return n.load.Discount(max(time.Since(b.owed[0].since), 1))
}

// awaitBacklog waits until this member has applied the writes that it knows of now.
func (n *node) awaitBacklog(ctx context.Context) error {
	var newest state.Zxid
	b := &n.backlog
	b.mu.Lock()
	if len(b.owed) > 0 {
		newest = b.owed[len(b.owed)-1].zxid
	}
	b.mu.Unlock()
	return n.await(ctx, func(st *state.State) bool { return st.Zxid >= newest })
}

// stallTogether is how far apart disks may stall, and still count as stalling together.
const stallTogether = 2 * time.Second

// overtakenWrites tracks the newest write after which a leader has gone on committing
// for stallTogether. A member that lacks it cannot blame a stall of all disks. The zero
// value has none.
type overtakenWrites struct {
	newest atomic.Int64

	// Only the goroutine that calls advance uses these.
	applied, next state.Zxid
	nextAt        time.Time
}

func (o *overtakenWrites) load() state.Zxid { return state.Zxid(o.newest.Load()) }

// advance notes how far the leader has applied.
func (o *overtakenWrites) advance(applied state.Zxid, now time.Time) {
	if applied != o.applied && now.Sub(o.nextAt) >= stallTogether {
		o.newest.Store(int64(o.next))
		o.next, o.nextAt = applied, now
	}
	o.applied = applied
}
