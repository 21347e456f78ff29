// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/wait"
)

// watchGenerations compares generations with members that are not in the
// configuration, until the leadership ends. The earlier of two learns that it is.
// watchSplitBrain does the same at the addresses of Peers and Discover.
func (p *pilot) watchGenerations(l *leadership) {
	n := p.node
	for n.generation() > 0 {
		addrs := slices.Concat(n.notes.leftOut.get(), n.cfg.Join)
		for id := range *l.lastPoll.Load() {
			polled := p.peers.lastAddr(id)
			addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == polled })
		}
		ctx, cancel := context.WithTimeout(l.ctx, answerTimeout)
		p.peers.findSuccessors(ctx, addrs)
		cancel()
		if !wait.Sleep(l.ctx, splitBrainEvery) {
			return
		}
	}
}

// checkNotReplaced runs before a leader serves. One that was elected right after its
// start may have missed a recovery while it was down. checkNotLeftBehind comes too
// late for a lone voter, and does not ask those that its own recovery has left out.
func (p *pilot) checkNotReplaced(l *leadership) {
	n := p.node
	lone := len(n.voters()) == 1 && len(p.peers.others()) > 0
	if n.cfg.Transport == nil || n.applied.Load() > n.lastAtStart || !lone && n.generation() == 0 {
		return
	}
	n.hadLeader.Store(true) // so another ensemble at one of the addresses does not stop it
	ctx, cancel := context.WithTimeout(l.ctx, n.cfg.Election/2)
	defer cancel()
	p.peers.findSuccessors(ctx, p.peers.knownAddrs(ctx))
}
