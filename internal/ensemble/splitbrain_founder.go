// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"net"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// A founder is a member that has no list of other members, and so bootstraps
// alone. It cannot tell its first start from a start after the loss of its
// disk, when the members that once joined it still have the data and hold
// locks. Those members keep calling its address, however. The founder therefore
// listens for a while before it appends its first epoch, and yields if it hears
// of a larger rival (D26).
//
// Until the epoch, the founder is like any leader that is not ready yet, so
// reads, writes, sessions and joins all wait. A founder that is restarted
// during the wait still has no epoch, and waits again.

// founderCalledWithin returns the time in which an ensemble calls a member that
// has come back. In the slowest cases, TCP has to repeat a dial that was lost,
// or the followers have to notice that their leader is gone.
func (c *Config) founderCalledWithin() time.Duration {
	const redial, handshake = 2 * time.Second, 500 * time.Millisecond
	return max(redial, 2*c.Heartbeat) + handshake
}

const awaitsOldEnsemble = "this member has started a new ensemble, and waits a few seconds " +
	"in case it has lost its data and its old ensemble calls"

// founding is a founder's wait for its old ensemble. On any other member it is
// the zero value. It is set while the member starts.
type founding struct {
	cluster string          // the ID that the first epoch will give to the ensemble
	over    context.Context // canceled when the wait has ended or the member stops
	end     context.CancelFunc
}

func (f *founding) pending() bool { return f.over != nil && f.over.Err() == nil }

// await blocks until the wait is over. It returns false if ctx is done first.
func (f *founding) await(ctx context.Context) bool {
	if !f.pending() {
		return true
	}
	select {
	case <-f.over.Done():
		return true
	case <-ctx.Done():
		return false
	}
}

// beginFounding begins the wait if this member is a founder that other machines
// can call, and has never served. It chooses the ensemble's ID ahead of the
// first epoch, because two ensembles learn of each other only from a handshake
// in which their IDs differ.
func (b *splitBrain) beginFounding() {
	n, cfg := b.node, b.node.cfg
	listless := len(cfg.Peers) <= 1 && len(cfg.Join) == 0 && cfg.Discover == nil
	// A list whose only address has no port describes a network within one
	// process, such as that of a test with a single member.
	_, _, noPort := net.SplitHostPort(cfg.Advertise)
	simulated := len(cfg.Peers) == 1 && noPort != nil
	callable := cfg.Transport != nil && !cfg.Standalone && !simulated && !onLoopback([]string{cfg.Advertise})
	if !listless || !callable || len(n.servers()) != 1 || b.peers.cluster() != "" || n.newestStamp() != 0 {
		return
	}
	n.founding.cluster = newClusterID()
	n.founding.over, n.founding.end = context.WithCancel(n.life.ctx)
	b.peers.mu.Lock()
	defer b.peers.mu.Unlock()
	b.peers.adopted = n.founding.cluster
}

// awaitOldEnsemble runs before a new leader begins to serve, and does nothing
// unless that leader is a founder that has yet to wait. It calls back the
// members of other ensembles that call, until this ensemble yields or the time
// is up.
func (b *splitBrain) awaitOldEnsemble(l *leadership) {
	n := b.node
	if !n.founding.pending() {
		return
	}
	limit, pause := n.cfg.founderCalledWithin(), callBackAfter
	for time.Since(l.began) < limit {
		if !wait.Sleep(l.ctx, min(pause, limit-time.Since(l.began))) {
			return
		}
		if len(b.health.strangers.list()) == 0 {
			continue
		}
		// The caller's ensemble may have to elect a leader, and then to search
		// for rivals, before it can say that the founder was its member. It
		// never says so if it is unrelated, and merely once had this address.
		limit, pause = n.cfg.founderCalledWithin()+splitBrainEvery, min(2*pause, probeEvery)
		if why, _ := b.compare(l); why != "" {
			b.health.setSplitBrain(why)
			break
		}
	}
	if l.ctx.Err() == nil {
		n.founding.end()
	}
}
