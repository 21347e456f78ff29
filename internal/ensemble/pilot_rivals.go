// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// A member that was given no list of the others bootstraps an ensemble of its own if
// its directory is emptied. It knows no address at which to find the old one, but that
// one still calls it. So its leader calls back, and hears in the health poll who has
// called the others (D26).
//
// Members of two ensembles get no further than the handshake. The text of the
// refusal therefore says how large an ensemble is, and whether it lists the
// caller or another member on the caller's side. An ensemble that lists none of
// them may be unrelated, and only have had a member at this address once.

const (
	// maxRecent bounds how many other ensembles, or callers from them, are remembered.
	maxRecent = 16

	// recentFor is how long they are remembered after they were last seen.
	recentFor = 3 * splitBrainEvery
)

// recent is a set that forgets what is not added again.
type recent struct {
	arrived chan struct{} // there is a new element

	mu      sync.Mutex // guards addedAt
	addedAt map[string]time.Time
}

func newRecent() *recent {
	return &recent{arrived: make(chan struct{}, 1), addedAt: map[string]time.Time{}}
}

func (r *recent) add(element string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	_, known := r.addedAt[element]
	if !known && len(r.addedAt) >= maxRecent {
		return
	}
	r.addedAt[element] = time.Now()
	if !known {
		wait.Signal(r.arrived)
	}
}

func (r *recent) list() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	return slices.Collect(maps.Keys(r.addedAt))
}

func (r *recent) expireLocked() {
	maps.DeleteFunc(r.addedAt, func(_ string, at time.Time) bool { return time.Since(at) > recentFor })
}

// rival is what the refusal of another ensemble's member says of that ensemble.
type rival struct {
	running     int // 0 if it has no leader, or is of an earlier release
	listsCaller bool
}

// Other members read these parts of a refusal, so they must not change.
const (
	runningText     = "; running members of the ensemble that refuses: "
	listsCallerText = ", and it lists the caller"
)

// admit is peers.admit, but takes note of a member of another ensemble, and describes
// this one to it.
func (p *pilot) admit(remote raftnet.Identity) error {
	n, err := p.node, p.peers.admit(remote)
	if !errors.Is(err, state.ErrClusterMismatch) {
		return err
	}
	// With Discover the caller is not called back, because in a fleet an
	// address may pass from one service to another.
	if n.cfg.Discover == nil && Reachable(remote.Addr) {
		p.health.strangers.add(remote.Addr)
	}
	if n.life.booting() || n.leader() == "" {
		return err
	}
	running := max(len(n.servers())-len(p.health.roster.unreachable()), 1)
	err = fmt.Errorf("%w%s%d", err, runningText, running)
	if p.lists(remote.ID) || slices.Contains(p.rivals.list(), remote.Cluster) {
		err = fmt.Errorf("%w%s", err, listsCallerText)
	}
	return err
}

// lists reports whether an id is that of a member, or in Peers.
func (p *pilot) lists(id string) bool {
	return p.node.isServer(id) || slices.ContainsFunc(p.node.cfg.Peers, func(peer Peer) bool { return peer.ID == id })
}

// readRival decodes the error of a call.
func readRival(err error) (r rival) {
	if refused, ok := errors.AsType[*raftnet.RefusedError](err); ok {
		_, text, _ := strings.Cut(refused.Reason, runningText)
		text, r.listsCaller = strings.CutSuffix(text, listsCallerText)
		r.running, _ = strconv.Atoi(text)
	}
	return r
}
