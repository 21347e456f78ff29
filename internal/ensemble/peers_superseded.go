// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// A member that a recovery has left behind stores that as soon as it learns of it,
// and tells the others. It then gives no lease and takes no write, but keeps its data,
// and may even have a leader. Only a recovery into a still later generation ends this,
// which is how an operator undoes a mistaken one (D55).

const (
	leftBehind = "the quorum was recovered without this member, which may have writes that the others lack: " +
		"to join them, start it with an empty directory, and keep the old one if you want those writes; " +
		"to undo the recovery, stop the recovered members, move their directories away, start this one, " +
		"and call RecoverQuorum (zkctl recover-quorum) on it"
	supersededEnsemble = "the quorum was recovered without these members: " +
		"if the recovered members run and are to stay, back these up, and restart them with empty directories; " +
		"otherwise stop the recovered members, move their directories away, " +
		"and call RecoverQuorum (zkctl recover-quorum) here"
)

var errLeftBehind = errors.New(supersededEnsemble)

// learnGeneration records that a recovery of this ensemble into generation has
// succeeded. If that has left this member behind, it stops serving and tells
// the voters.
func (p *peers) learnGeneration(generation uint64) {
	n := p.node
	// The log is read before the generation. A new member gets a leader's term
	// before its entries, so in the other order it could seem to have a log of
	// an old generation.
	if generation == 0 || n.lastIndex() == 0 || generation <= n.generation() {
		return
	}
	known := n.superseded()
	changed := n.markers.superseded.impose(func(values []string) []string {
		return []string{formatGeneration(max(generation, generationIn(values)))}
	})
	if !changed {
		return
	}
	if !known {
		n.log.Error(supersededEnsemble)
		n.cfg.Hooks.Led()
	}
	// The voters are told now, because they may elect a leader before the next poll.
	for _, id := range n.otherVoters() {
		n.life.Spawn(func() {
			ctx, cancel := context.WithTimeout(n.life.ctx, answerTimeout)
			defer cancel()
			p.call(ctx, id, kindHello, p.helloRequest(n.generation()))
		})
	}
}

// generations is the body of a kindHello call from a member with a log.
type generations struct{ own, newest uint64 }

func appendGenerations(b []byte, g generations) []byte {
	return codec.AppendUvarint(codec.AppendUvarint(b, g.own), g.newest)
}

func readGenerations(r *codec.Reader) generations {
	g := generations{own: r.Uvarint()}
	if r.Len() > 0 { // earlier releases leave it out
		g.newest = r.Uvarint()
	}
	return g
}

// helloRequest has this member's generation, and the newest that it knows of.
func (p *peers) helloRequest(generation uint64) []byte {
	return appendGenerations(nil, generations{own: generation, newest: p.node.newestGeneration()})
}

// hello asks the instance at an address whether this member still belongs to its
// ensemble. The error matches ErrOtherHistory if a recovery has left it behind.
// The handshake identifies the instance even if that refuses the call.
func (p *peers) hello(ctx context.Context, addr string) (who raftnet.Identity, _ error) {
	var request []byte
	// The log is read before the generation, for the reason given in learnGeneration.
	hasLog := p.node.lastIndex() > 0
	generation := p.node.generation()
	if hasLog {
		request = p.helloRequest(generation)
	}
	body, who, err := p.net.CallAddr(ctx, addr, kindHello, request)
	if err == nil {
		_, err = readResponse(body)
	}
	// No handshake keeps another ensemble from a member that does not know its own yet.
	if p.cluster() == "" && who.Cluster != "" {
		e := bootstrap.Evidence{Listed: true, Vouched: p.storageOf(who.ID) == who.Storage}
		p.observe(&e, who)
		if !e.Proves() {
			return who, nil
		}
	}
	if !errors.Is(err, state.ErrOtherHistory) {
		return who, err
	}
	if p.node.generation() != generation {
		return who, nil // this member has entered a new generation during the call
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
	caller := readGenerations(&r)
	if r.Err() != nil {
		return false
	}
	if !p.node.life.booting() && p.cluster() != "" && p.isMember(from) {
		p.learnGeneration(caller.newest)
	}
	return caller.own < p.node.committedGeneration()
}

// noteLeftOut stores the addresses of the members that a recovery leaves out, before
// the state drops them. Those may have recovered too, and would then call no one here.
func (p *peers) noteLeftOut(ids []string) {
	p.node.markers.leftOut.update(func(addrs []string) []string {
		for _, id := range ids {
			if addr := p.lastAddr(id); Reachable(addr) && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
		return addrs[max(len(addrs)-maxKnown, 0):]
	})
}
