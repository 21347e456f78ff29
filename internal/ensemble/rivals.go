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
// one still calls it. So it calls back (D42).
//
// Members of two ensembles get no further than the handshake. The text of the refusal
// therefore says how large an ensemble is, and whether it lists the caller. Without
// the latter it may be unrelated, and only have had a member at this address once.

const (
	// maxStrangers bounds how many callers of other ensembles are remembered.
	maxStrangers = 16

	// strangerTTL is how long after its last call such a caller is called back.
	strangerTTL = 3 * splitBrainEvery
)

// strangers are the members of other ensembles that have called this one.
type strangers struct {
	arrived chan struct{} // there is a new one

	mu       sync.Mutex           // guards lastCall
	lastCall map[string]time.Time // by address
}

func newStrangers() *strangers {
	return &strangers{arrived: make(chan struct{}, 1), lastCall: map[string]time.Time{}}
}

func (s *strangers) add(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.lastCall[addr]
	if !known && (len(s.lastCall) >= maxStrangers || !Reachable(addr)) {
		return
	}
	s.lastCall[addr] = time.Now()
	if !known {
		wait.Signal(s.arrived)
	}
}

func (s *strangers) addrs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.lastCall, func(_ string, at time.Time) bool { return time.Since(at) > strangerTTL })
	return slices.Collect(maps.Keys(s.lastCall))
}

// bootstrapsAlone reports whether a member with an empty directory asks no other.
func (c *Config) bootstrapsAlone() bool {
	return len(c.Join) == 0 && len(c.Peers) <= 1 && c.Discover == nil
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
	if n.cfg.bootstrapsAlone() {
		p.strangers.add(remote.Addr)
	}
	if n.life.booting() || n.leader() == "" {
		return err
	}
	running := max(len(n.servers())-len(p.health.lastUnreachable()), 1)
	err = fmt.Errorf("%w%s%d", err, runningText, running)
	if n.isServer(remote.ID) || slices.ContainsFunc(n.cfg.Peers, func(p Peer) bool { return p.ID == remote.ID }) {
		err = fmt.Errorf("%w%s", err, listsCallerText)
	}
	return err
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
