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
	foundCaller bool // it takes the caller's ensemble for a rival; only its leader knows
	twin        bool // one of its running members has the caller's id

	lostSeeds uint64 // the digest of its list, if that has led to the caller's ensemble for a minute, and to no member
}

// Other members read these parts of a refusal, so they must not change.
const (
	lostSeedsText   = "; its seeds are in the caller's ensemble: "
	foundText       = "; it has found the caller's ensemble"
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
	if Reachable(remote.Addr) {
		p.health.strangers.add(remote.Addr)
	}
	if n.life.booting() || n.leader() == "" {
		return err
	}
	r := rival{
		running:     p.running(),
		listsCaller: p.peers.lists(remote) || slices.Contains(p.rivals.list(), remote.Cluster),
		foundCaller: slices.Contains(p.found.list(), remote.Cluster),
		twin:        n.isServer(remote.ID) && !p.health.roster.get(remote.ID).absent,
	}
	if slices.Contains(p.withSeeds.list(), remote.Cluster) {
		r.lostSeeds = listDigest(*p.list.Load())
	}
	return fmt.Errorf("%w%v", err, r)
}

// running is the size of this ensemble in a split brain. Each side counts only its own members,
// and takes the other's word, so both compare the same two numbers.
func (p *pilot) running() int {
	return max(len(p.node.servers())-len(p.health.roster.unreachable()), len(p.node.selfAndLeader()))
}

// String returns the end of a refusal.
func (r rival) String() (text string) {
	if r.lostSeeds != 0 { // earlier releases read the parts from the end, so a new one comes first
		text += lostSeedsText + strconv.FormatUint(r.lostSeeds, 16)
	}
	if r.foundCaller {
		text += foundText
	}
	if r.twin {
		text += twinText
	}
	text += runningText + strconv.Itoa(r.running)
	if r.listsCaller {
		text += listsCallerText
	}
	return text
}

// readRival decodes the error of a call.
func readRival(err error) (r rival) {
	if refused, ok := errors.AsType[*raftnet.RefusedError](err); ok {
		before, text, _ := strings.Cut(refused.Reason, runningText)
		before, r.twin = strings.CutSuffix(before, twinText)
		before, r.foundCaller = strings.CutSuffix(before, foundText)
		_, seeds, _ := strings.Cut(before, lostSeedsText)
		r.lostSeeds, _ = strconv.ParseUint(seeds, 16, 64)
		text, r.listsCaller = strings.CutSuffix(text, listsCallerText)
		r.running, _ = strconv.Atoi(text)
	}
	return r
}
