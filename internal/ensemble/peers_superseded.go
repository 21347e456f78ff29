// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// A member that a recovery has left behind stores that as soon as it learns of it,
// and tells the others. It then gives no lease and takes no write, but keeps its data,
// and may even have a leader. Only a recovery into a still later generation ends this,
// which is how an operator undoes a mistaken one (D55).

// firstAsks is how many peers a voter that starts asks at once whether it was left
// behind.
const firstAsks = 8

const (
	leftBehind = "the quorum was recovered without this member, which may have writes that the others lack: " +
		"to join them, start it with an empty directory, and keep the old one if you want those writes; " +
		"to undo the recovery, stop the recovered members, start this one, " +
		"and call RecoverQuorum (zkctl recover-quorum) on it"
	supersededEnsemble = "the quorum was recovered without these members: " +
		"if the recovered members run and are to stay, back these up, and restart them with empty directories; " +
		"otherwise stop the recovered members, and call RecoverQuorum (zkctl recover-quorum) here"
)

var errLeftBehind = errors.New(supersededEnsemble)

// superseded reports whether this member knows that a recovery has left it behind.
func (n *node) superseded() bool {
	values := n.notes.superseded.get()
	return len(values) > 0 && generationIn(values) > n.generation()
}

// newestGeneration returns the newest one whose recovery this member knows to have
// succeeded, with or without it.
func (n *node) newestGeneration() uint64 {
	return max(n.committedGeneration(), generationIn(n.notes.superseded.get()))
}

// servingLeader is leader, but a leader that was left behind does not count.
func (n *node) servingLeader() string {
	if n.superseded() {
		return ""
	}
	return n.leader()
}

func (n *node) stopLeftBehind() {
	n.life.fail(&zkerr.Error{Op: "member", Code: state.ErrWiped, Err: errors.New(leftBehind)})
}

// learnGeneration takes one of this ensemble whose recovery has succeeded.
func (p *peers) learnGeneration(generation uint64) {
	n := p.node
	// The log comes first, because a new member has a leader's term before its entries.
	if generation == 0 || n.lastIndex() == 0 || generation <= n.generation() {
		return
	}
	known := n.superseded()
	stored := n.notes.superseded.update(func(values []string) []string {
		return []string{formatGeneration(max(generation, generationIn(values)))}
	})
	if !stored {
		return
	}
	if !known {
		n.log.Error(supersededEnsemble)
		n.cfg.Hooks.Led()
	}
	for _, id := range n.voters() { // they may elect a leader before the next poll
		if id != n.cfg.ID {
			n.life.Spawn(func() {
				ctx, cancel := context.WithTimeout(n.life.ctx, answerTimeout)
				defer cancel()
				p.call(ctx, id, kindHello, p.helloRequest(n.generation()))
			})
		}
	}
}

// helloRequest has this member's generation, and the newest that it knows of.
func (p *peers) helloRequest(generation uint64) []byte {
	return codec.AppendUvarint(codec.AppendUvarint(nil, generation), p.node.newestGeneration())
}

// hello asks the instance at an address whether this member still belongs to its
// ensemble. The error matches ErrOtherHistory if a recovery has left it behind, and
// it has stored that. who is known even if the instance refuses.
func (p *peers) hello(ctx context.Context, addr string) (who raftnet.Identity, _ error) {
	var request []byte
	hasLog := p.node.lastIndex() > 0 // first, because a member has a leader's term before its entries
	generation := p.node.generation()
	if hasLog {
		request = p.helloRequest(generation)
	}
	body, who, err := p.net.CallAddr(ctx, addr, kindHello, request)
	if err == nil {
		_, err = readResponse(body)
	}
	if !errors.Is(err, state.ErrOtherHistory) {
		return who, err
	}
	if p.node.generation() != generation {
		return who, nil // it has promised while the call was under way
	}
	p.learnGeneration(max(generation+1, p.generationAt(ctx, addr, who)))
	return who, err
}

// generationAt returns the newest generation that an instance knows, or 0 if it does
// not say. A recovery that undoes that generation must pick a later one.
func (p *peers) generationAt(ctx context.Context, addr string, want raftnet.Identity) uint64 {
	body, who, err := p.net.CallAddr(ctx, addr, kindHealth, nil)
	if err != nil || who.Storage != want.Storage {
		return 0
	}
	stats, err := readStats(readResponse(body))
	if err != nil {
		return 0
	}
	return stats.generation
}

// compareGenerations reports whether a hello comes from before a recovery. It also
// learns of one that the caller knows.
func (p *peers) compareGenerations(from raftnet.Identity, request []byte) (callerLeftBehind bool) {
	r := codec.NewReader(request)
	generation := r.Uvarint()
	if r.Err() != nil {
		return false
	}
	newest := r.Uvarint() // earlier releases leave it out
	if r.Err() == nil && !p.node.life.booting() && p.cluster() != "" && p.belongs(from) && p.checkStorage(from) == nil {
		p.learnGeneration(newest)
	}
	return generation < p.node.committedGeneration()
}

// findSuccessors returns those of the addresses where a member runs whose recovery
// has left this one behind.
func (p *peers) findSuccessors(ctx context.Context, addrs []string) (found []string) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, addr := range union(addrs) {
		if addr == "" || addr == p.node.cfg.Advertise {
			continue
		}
		all.Go(func() {
			if _, err := p.hello(ctx, addr); errors.Is(err, state.ErrOtherHistory) {
				mu.Lock()
				defer mu.Unlock()
				found = append(found, addr)
			}
		})
	}
	all.Wait()
	return union(found)
}

// knownAddrs returns where this member would find any other of its ensemble.
func (p *peers) knownAddrs(ctx context.Context) []string {
	addrs, _ := p.seeds(ctx) // if it fails, the members' addresses remain
	for _, id := range p.others() {
		addrs = append(addrs, p.addrOf(ctx, id))
	}
	return append(addrs, p.node.notes.leftOut.get()...)
}

// noteLeftOut stores the addresses of the members that a recovery leaves out, before
// the state drops them. Those may have recovered too, and would then call no one here.
func (p *peers) noteLeftOut(ids []string) {
	p.node.notes.leftOut.update(func(addrs []string) []string {
		for _, id := range ids {
			if addr := p.lastAddr(id); Reachable(addr) && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
		return addrs[max(len(addrs)-maxKnown, 0):]
	})
}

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

// checkNotLeftBehind keeps old voters that restart together from electing a leader.
// A voter that has heard of none asks some peers, before raft campaigns.
func (b *bootstrapper) checkNotLeftBehind() {
	n := b.node
	running := wait.Sleep(n.life.ctx, n.cfg.Heartbeat/2)
	if !running || n.leader() != "" || !n.isVoter(n.cfg.ID) || b.peers.cluster() == "" {
		return
	}
	others := b.peers.others()
	for i := 0; i < len(others); i += 1 + len(others)/firstAsks {
		id := others[i]
		b.askMembership(0, func(ctx context.Context) ([]string, error) { return b.peers.resolve(ctx, id) })
	}
}
