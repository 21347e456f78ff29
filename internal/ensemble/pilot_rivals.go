// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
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

// rival is what the refusal of another ensemble's member says of that ensemble.
type rival struct {
	running     int // 0 if it has no leader, or is of an earlier release
	listsCaller bool
	twin        bool // one of its running members has the caller's id
}

// Other members read these parts of a refusal, so they must not change.
const (
	twinText        = "; it runs the caller's id"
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
	if n.isServer(remote.ID) && !p.health.roster.get(remote.ID).absent {
		err = fmt.Errorf("%w%s", err, twinText)
	}
	err = fmt.Errorf("%w%s%d", err, runningText, p.running())
	if p.peers.lists(remote) || slices.Contains(p.rivals.list(), remote.Cluster) {
		err = fmt.Errorf("%w%s", err, listsCallerText)
	}
	return err
}

// running is the size of this ensemble in a split brain. Each side counts only its own members,
// and takes the other's word, so both compare the same two numbers.
func (p *pilot) running() int {
	return max(len(p.node.servers())-len(p.health.roster.unreachable()), 1)
}

// readRival decodes the error of a call.
func readRival(err error) (r rival) {
	if refused, ok := errors.AsType[*raftnet.RefusedError](err); ok {
		before, text, _ := strings.Cut(refused.Reason, runningText)
		r.twin = strings.HasSuffix(before, twinText)
		text, r.listsCaller = strings.CutSuffix(text, listsCallerText)
		r.running, _ = strconv.Atoi(text)
	}
	return r
}
