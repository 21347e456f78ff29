// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
)

// MaxLag is for how long a member that works may leave a committed write unapplied.
const MaxLag = 5 * time.Second

// ErrBehind is why a member that lags by more serves no client.
var ErrBehind = errors.New("this member is behind: it does not apply what is committed")

// backlog is the oldest write that a leader has reported as committed, and that
// this member has not applied. The zero value has none.
type backlog struct {
	mu    sync.Mutex // guards the fields below
	zxid  state.Zxid
	since time.Time
}

// owe notes that this member has to apply the writes up to a zxid. A zxid below
// the noted one replaces that, so 0 clears the backlog.
func (n *node) owe(zxid state.Zxid) {
	b, applied := &n.backlog, n.zxid()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.zxid <= applied {
		b.zxid, b.since = zxid, time.Now()
	}
	b.zxid = min(b.zxid, zxid)
}

// lag returns for how long this member has known of a write, and not applied it.
func (n *node) lag() time.Duration {
	b, applied := &n.backlog, n.zxid()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.zxid <= applied {
		return 0
	}
	return max(time.Since(b.since), 1) // 0 would mean no backlog, and a coarse clock may not have moved
}

// stallTogether is how far apart disks may stall, and still count as stalling together.
const stallTogether = 2 * time.Second

// overtakenWrites tracks the newest write after which a leader has gone on committing
// for stallTogether. A member that lacks it is ill by itself. The zero value has none.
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
