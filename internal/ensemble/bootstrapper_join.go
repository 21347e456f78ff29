// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// joinStagger is how long a join request to one address may run before the next
// address is tried in parallel. The member at the first address may have been
// cut off by a partition before it could respond.
const joinStagger = 5 * time.Second

// finishJoin keeps sending join requests for as long as the join marker says
// that this member's join is unfinished.
func (b *bootstrapper) finishJoin() {
	for n := b.node; n.joinIs(joinAsked); {
		b.join(func() []string { return without(n.cfg.givenAddrs(), []string{n.cfg.Advertise}) })
		if !wait.Sleep(n.life.ctx, followTick) {
			return
		}
	}
}

// join asks the ensemble to add this member, trying each address that addrs
// returns, until a request succeeds or there are no addresses to try. Once this
// member knows the leader, it tries the leader's address first, because the
// members at the other addresses may have left.
func (b *bootstrapper) join(addrs func() []string) {
	n, life := b.node, b.node.life
	ctx, added := context.WithCancel(life.ctx)
	defer added()
	began := time.Now()
	for attempt := 0; ; attempt++ {
		votes := false
		n.machine.ReadAny(func(st *state.State) { votes = n.hasOwnVote(st) })
		// If this member already has its vote, an earlier request has succeeded
		// and only the response was lost.
		if votes {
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
				// The leader is busy with another change, and the other
				// addresses would only forward to the same leader.
				break
			}
		}
		if len(list) == 0 || !wait.Sleep(ctx, wait.Backoff(attempt)) {
			return
		}
	}
}

// tryJoin sends one join request to addr. If the request succeeds, tryJoin
// marks the join as finished.
func (b *bootstrapper) tryJoin(ctx context.Context, addr string) error {
	n := b.node
	if err := b.joinAt(ctx, addr, n.cfg.wantsVote()); err != nil {
		return err
	}
	if n.cfg.expectsVote() {
		// The response to the join request can arrive before the log entry that
		// gives this member its vote, so wait for that entry. Limit the wait,
		// because the entry may never come. This member may expect a vote that
		// the leader does not give, if Config.Voters is set on the leader but
		// not on this member.
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Heartbeat)
		defer cancel()
		n.await(ctx, n.hasOwnVote)
	}
	n.endJoin()
	return nil
}

// joinAt asks the member at addr to add this member to its ensemble. If the
// request fails with an error that no retry can fix, joinAt stops this member.
func (b *bootstrapper) joinAt(ctx context.Context, addr string, voter bool) error {
	ctx, cancel := b.node.load.WithTimeout(ctx, adminTimeout)
	defer cancel()
	body, who, err := b.peers.net.Poll(ctx, addr, kindAdmin, joinRequest(b.node.self(), voter))
	if err == nil {
		_, err = readResponse(body)
	}
	// Drop the cached connection after a success, and also if the peer had no
	// ensemble at the time of the handshake. Such a peer may still be joining,
	// and only a new handshake will show its ensemble.
	if err == nil || who.Cluster == "" {
		b.peers.net.HangUp(addr)
	}
	switch code := state.CodeOf(err); code {
	case state.ErrUnimplemented, // this member's release lacks the ensemble's format or protocol
		state.ErrTooLarge, // the ensemble is full
		state.ErrWiped:    // a member with another data directory has this ID
		b.node.life.fail(&zkerr.Error{Op: "join", Code: code, Err: err})
	}
	b.node.log.Debug("join", "addr", addr, "err", err)
	return err
}

// oneAddressOnly is logged when an instance has found an ensemble, but does not
// ask to join it yet because the ensemble could be another installation's.
const oneAddressOnly = "only one address leads to an ensemble, and that may be another installation's: " +
	"waiting for a second member to answer, or until that one has run for a minute; " +
	"to start sooner, list more members, or write their IP addresses into Peers or discover.Names"

// joinPeers joins an ensemble that some of the peers in Config.Peers already
// belong to. The argument members has the IDs of those peers. Typically, that
// ensemble has run with a single member and is now being grown. If the peers
// belong to different ensembles, joinPeers joins none of them and returns an
// error.
func (b *bootstrapper) joinPeers(members []string, probes map[string]peerProbe) error {
	cluster, through := "", ""
	for _, id := range members {
		// The ensemble ID is empty if the handshake took place before the peer
		// had an ensemble.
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

// seedsAfter is the round from which checkMembership also asks at the addresses
// through which a new member would join, in addition to asking the members that
// it knows.
const seedsAfter = 20

// checkMembership asks one peer whether this member still belongs to the
// ensemble. A member has to ask, because no leader contacts a member that has
// been removed. The round number selects the peer and one of its addresses.
//
// Suppose that all of the peers that this member knows have left the ensemble
// while this member was down. None of them can then answer the question. From
// round seedsAfter on, checkMembership therefore also asks at the addresses
// through which a new member would join.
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

// askMembership checks in the background whether a peer still lists this
// member, and sends a join request if it does not. The lookUp function returns
// the addresses to choose from. The pick argument is an index into those
// addresses, and wraps around.
func (b *bootstrapper) askMembership(pick int, lookUp func(context.Context) ([]string, error)) {
	life := b.node.life
	life.run(func() {
		ctx, cancel := context.WithTimeout(life.ctx, b.node.load.Stretch(followTick))
		defer cancel()
		addrs, _ := lookUp(ctx) // if the lookup fails, the next round tries again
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
		// The peer does not list this member. Either the ensemble has removed
		// or replaced this member, or the peer's configuration is out of date.
		// Send a join request, so that the leader decides.
		ctx, cancel = b.node.load.WithTimeout(life.ctx, joinStagger)
		defer cancel()
		if err := b.joinAt(ctx, addr, false); state.CodeOf(err) == state.ErrNotMember {
			life.fail(&zkerr.Error{Op: "member", Code: state.ErrNotMember, Err: err})
		}
	})
}
