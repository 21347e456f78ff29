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

// MaxLag is how long a member may leave a committed write unapplied before it
// counts as behind.
const MaxLag = 5 * time.Second

// ErrBehind is the error with which a member that lags by more than MaxLag
// refuses to serve clients.
var ErrBehind = errors.New("this member is behind: it does not apply what is committed, or its writes pile up")

// backlog lists the writes that a leader has reported as committed, but that
// this member has not applied yet. The zero value is an empty backlog.
//
// The backlog records separately for each write when this member learned of it.
// One timestamp for the whole backlog would not be enough: a member that
// applies entries only in rare bursts would appear to be up to date after each
// burst.
type backlog struct {
	mu   sync.Mutex  // guards owed
	owed []owedWrite // the oldest first
}

type owedWrite struct {
	zxid  state.Zxid
	since time.Time
}

// owe records that a leader expects this member to apply all writes up to zxid.
// Any higher zxid in the backlog is lowered to this one, so passing 0 clears
// the backlog.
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

// trimLocked removes the writes that have been applied. To keep the list short,
// it also removes all but the newest of the overdue writes. A write is overdue
// once it has been in the list for the given duration.
func (b *backlog) trimLocked(applied state.Zxid, overdue time.Duration) {
	for len(b.owed) > 0 && b.owed[0].zxid <= applied || len(b.owed) > 1 && time.Since(b.owed[1].since) >= overdue {
		b.owed = slices.Delete(b.owed, 0, 1)
	}
}

// lag returns how long this member has known of a committed write without
// applying it. If the hosts are short of CPU, lag subtracts the delay that this
// shortage explains. A result above MaxLag is not exact.
func (n *node) lag() time.Duration {
	b, applied := &n.backlog, n.zxid()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trimLocked(applied, n.load.Stretch(MaxLag))
	if len(b.owed) == 0 {
		return 0
	}
	// Use at least 1 ns, because 0 means that there is no backlog, and a coarse
	// clock may not have advanced yet.
	return n.load.Discount(max(time.Since(b.owed[0].since), 1))
}

// awaitBacklog waits until this member has applied the writes that are in its
// backlog at the time of the call.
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

// stallTogether is how close together in time the members' disks must stall for
// this to count as one common stall of all disks.
const stallTogether = 2 * time.Second

// overtakenWrites helps the leader distinguish two situations: one member is
// lagging, or all disks have stalled at about the same time. If the ensemble
// kept committing for at least stallTogether after a write, then other disks
// were still working, and a member that lacks that write really is lagging.
// overtakenWrites tracks the newest such write. The zero value tracks no write
// yet.
type overtakenWrites struct {
	newest atomic.Int64

	// Only the goroutine that calls advance uses these fields.
	applied, next state.Zxid
	nextAt        time.Time
}

func (o *overtakenWrites) load() state.Zxid { return state.Zxid(o.newest.Load()) }

// advance records that the leader has applied all writes up to the zxid
// applied.
func (o *overtakenWrites) advance(applied state.Zxid, now time.Time) {
	if applied != o.applied && now.Sub(o.nextAt) >= stallTogether {
		o.newest.Store(int64(o.next))
		o.next, o.nextAt = applied, now
	}
	o.applied = applied
}
