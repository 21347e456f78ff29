// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// joinStagger is how long a request to join runs before the next address is tried
// too. The first member may have been partitioned before it could respond.
const joinStagger = 5 * time.Second

// finishJoin asks until a join that has begun is over.
func (b *bootstrapper) finishJoin() {
	for n := b.node; n.joinIs(joinAsked); {
		b.join(func() []string { return without(n.cfg.givenAddrs(), []string{n.cfg.Advertise}) })
		if !wait.Sleep(n.life.ctx, followTick) {
			return
		}
	}
}

// join asks to be added, until that succeeds or there is no address. Once this member
// knows the leader it asks there first, because those at addrs may have left.
func (b *bootstrapper) join(addrs func() []string) {
	n, life := b.node, b.node.life
	ctx, added := context.WithCancel(life.ctx)
	defer added()
	began := time.Now()
	for attempt := 0; ; attempt++ {
		votes := false
		n.machine.Read(func(st *state.State) { votes = n.hasOwnVote(st) })
		if votes { // the response was lost
			n.endJoin()
			return
		}
		list := addrs()
		if leader := n.leader(); leader != "" {
			list = append([]string{b.peers.addrOf(ctx, leader)}, list...)
		}
		for _, addr := range list {
			stagger, responded := n.load.WithTimeout(ctx, joinStagger)
			var busy atomic.Bool
			if !life.Spawn(func() {
				defer responded()
				if err := b.tryJoin(ctx, addr); err == nil {
					added()
				} else if ctx.Err() == nil {
					busy.Store(state.CodeOf(err) == state.ErrReconfigInProgress)
					b.roles.reportWaiting(began, "not added to the ensemble yet", "asked", addr, "err", err)
				}
			}) {
				responded()
				return
			}
			<-stagger.Done()
			if ctx.Err() != nil {
				return
			}
			if busy.Load() {
				break // the others would only ask the same leader
			}
		}
		if len(list) == 0 || !wait.Sleep(ctx, wait.Backoff(attempt)) {
			return
		}
	}
}

// tryJoin is one attempt at this member's join.
func (b *bootstrapper) tryJoin(ctx context.Context, addr string) error {
	n := b.node
	if err := b.joinAt(ctx, addr, n.cfg.wantsVote()); err != nil {
		return err
	}
	if n.cfg.expectsVote() {
		// The response may overtake the entry. That never comes if only the leader has Config.Voters.
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Heartbeat)
		defer cancel()
		n.await(ctx, n.hasOwnVote)
	}
	n.endJoin()
	return nil
}

// joinAt asks the member at an address to add this one. It stops this member if no
// retry can help.
func (b *bootstrapper) joinAt(ctx context.Context, addr string, voter bool) error {
	ctx, cancel := b.node.load.WithTimeout(ctx, adminTimeout)
	defer cancel()
	body, who, err := b.peers.net.Poll(ctx, addr, kindAdmin, joinRequest(b.node.self(), voter))
	if err == nil {
		_, err = readResponse(body)
	}
	// Only a new handshake shows the ensemble of an instance that was still joining itself.
	if err == nil || who.Cluster == "" {
		b.peers.net.HangUp(addr)
	}
	switch code := state.CodeOf(err); code {
	case state.ErrUnimplemented, // this member does not know the ensemble's format, which never goes back
		state.ErrTooLarge, // the ensemble is full
		state.ErrWiped:    // a member with another data directory has this id
		b.node.life.fail(&zkerr.Error{Op: "join", Code: code, Err: err})
	}
	b.node.log.Debug("join", "addr", addr, "err", err)
	return err
}

// oneAddressOnly says why an instance does not ask to join an ensemble that it has found.
const oneAddressOnly = "only one address leads to an ensemble, and that may be another installation's: " +
	"waiting for a second member to answer, or until that one has run for a minute; " +
	"to start sooner, list more members, or write their IP addresses into Peers or discover.Names"

// joinPeers joins the ensemble to which these members of Peers belong. Usually
// that has run with one member, and now grows. If they belong to several
// ensembles, it joins none.
func (b *bootstrapper) joinPeers(members []string, probes map[string]peerProbe) error {
	cluster, through := "", ""
	for _, id := range members {
		// The id is "" if the handshake took place before the peer had an ensemble.
		switch of := probes[id].who.Cluster; {
		case of == "" || of == cluster:
		case cluster != "":
			return fmt.Errorf("%w: %q", state.ErrClusterMismatch, members)
		default:
			cluster, through = of, id
		}
	}
	if !b.confirms(probes) {
		return errors.New(oneAddressOnly)
	}
	addrs, err := b.peers.resolve(b.node.life.ctx, through)
	if err != nil {
		return err
	}
	b.node.setJoin(joinAsked)
	return b.tryJoin(b.node.life.ctx, addrs[0])
}

// seedsAfter is the round from which checkMembership asks more than its peers.
const seedsAfter = 20

// checkMembership asks one peer whether this member still belongs to the ensemble.
// No leader calls a member that was removed. round picks the peer and its address.
//
// All the peers that a member knew may have left while it was away. So it also
// asks where a new member would.
func (b *bootstrapper) checkMembership(round int) {
	others := b.peers.others()
	if len(others) == 0 {
		return
	}
	b.askMembership(round/len(others), func(ctx context.Context) ([]string, error) {
		// Observers are asked too, because all the voters may have been replaced.
		return b.peers.resolve(ctx, others[round%len(others)])
	})
	if round >= seedsAfter {
		b.askMembership(round, b.peers.seeds)
	}
}

// askMembership asks at one of the addresses, and joins again if this member is not
// listed there.
func (b *bootstrapper) askMembership(pick int, lookUp func(context.Context) ([]string, error)) {
	life := b.node.life
	life.run(func() {
		ctx, cancel := context.WithTimeout(life.ctx, b.node.load.Stretch(followTick))
		defer cancel()
		addrs, _ := lookUp(ctx) // the next round tries again
		if len(addrs) == 0 {
			return
		}
		addr := addrs[pick%len(addrs)]
		_, err := b.peers.hello(ctx, addr)
		if errors.Is(err, state.ErrOtherHistory) {
			b.node.stopLeftBehind()
		}
		if r, ok := errors.AsType[*remoteError](err); !ok || r.code != state.ErrNotMember {
			return
		}
		// The peer does not list this member. Either the ensemble has forgotten
		// or replaced it, or the peer lags. A request to join lets the leader
		// decide.
		ctx, cancel = b.node.load.WithTimeout(life.ctx, joinStagger)
		defer cancel()
		if err := b.joinAt(ctx, addr, false); state.CodeOf(err) == state.ErrNotMember {
			life.fail(&zkerr.Error{Op: "member", Code: state.ErrNotMember, Err: err})
		}
	})
}
