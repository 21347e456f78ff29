// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// This file decides who belongs to this ensemble (D70). Installations of one chart have
// the same ids, and take over each other's addresses while the DNS has the old answers.
// So neither an id nor an address proves anything.
//
//	afterwards      the peer names this ensemble, or has the storage id recorded for its id
//	in a bootstrap  each of the two has dialed the other, so both lists agree; or it is
//	                proven that the one list which leads to the other is not stale
//	in a join       the peer names an ensemble that this instance has dialed, or that an
//	                operator has told to add it; and it asks to be added only at Join, or
//	                if it is proven that its list really leads there
//
// Any other peer is a stranger. It may ask what runs here, and ask to be added. It gets
// no other call through, and its address is not remembered.

// met notes a handshake that both ends have accepted, and remembers a member's address.
func (p *peers) met(remote raftnet.Identity, dialed bool) {
	if remote.Cluster == "" || p.cluster() == "" {
		p.noteContact(remote, dialed)
		// One of Peers may be unable to dial. A host name proves nothing, because it may lack the domain.
		e := bootstrap.Evidence{Listed: p.node.cfg.inPeers(remote.ID)}
		e.Named = e.Listed && p.lists(remote) && !raftnet.HasHostName(remote.Addr)
		p.observe(&e, remote)
		if e.Proves() {
			p.prove(remote.Storage)
		}
	}
	if dialed {
		p.allow(remote.Cluster)
	}
	if p.isMember(remote) {
		p.remember(remote)
	}
}

// allow lets an ensemble add this instance, if that has none.
func (p *peers) allow(cluster string) {
	if cluster != "" && p.cluster() == "" {
		p.allowed.add(cluster)
	}
}

// belongs reports whether a peer is of this ensemble, or takes part in its bootstrap.
func (p *peers) belongs(remote raftnet.Identity) bool {
	cluster, theirs := p.cluster(), remote.Cluster
	if theirs == "" { // the connection may be older than the peer's ensemble
		if last := p.lastHandshake(remote.ID); last.Storage == remote.Storage {
			theirs = last.Cluster
		}
	}
	if cluster != "" && theirs != "" {
		return cluster == theirs
	}
	storage, c := p.storageOf(remote.ID), p.contactWith(remote.Storage)
	acquainted := (c.proven || c.dialed && c.called) && remote.Cluster == ""
	switch {
	case storage != "" && storage == remote.Storage:
		return true
	case cluster != "": // a first voter may start after the others have bootstrapped
		return acquainted && storage == "" && !p.node.life.booting() && p.node.isServer(remote.ID)
	}
	return acquainted
}

// mayAdd reports whether a peer is of an ensemble that may add this instance. The first
// entries from there make it a member.
func (p *peers) mayAdd(remote raftnet.Identity) bool {
	c := p.contactWith(remote.Storage)
	theirs := cmp.Or(remote.Cluster, c.cluster)
	if p.cluster() != "" || theirs == "" || !c.dialed && !c.proven && !slices.Contains(p.allowed.list(), theirs) {
		return false
	}
	p.allowed.add(theirs) // renew the permission, because a snapshot may take long to arrive
	return true
}

// isMember is belongs without a member's other replicas.
func (p *peers) isMember(remote raftnet.Identity) bool {
	return remote.ID != p.node.cfg.ID && p.belongs(remote) && p.checkStorage(remote) == nil
}

// admitCaller refuses the call of a stranger. It also refuses a bootstrapper that this
// instance has given up, because others may have bootstrapped since.
func (p *peers) admitCaller(remote raftnet.Identity) error {
	// mayAdd comes first, because this instance may get its ensemble in between.
	if p.mayAdd(remote) || p.belongs(remote) && !p.isAbandoned(remote) {
		return nil
	}
	level, code := slog.LevelWarn, state.ErrNotMember
	if p.cluster() == "" { // the caller may only have been quicker than this instance's own dial
		level, code = slog.LevelInfo, state.ErrUnavailable
	}
	if more, ok := p.warnedStranger.Allow(); ok {
		p.node.log.Log(context.Background(), level, "refused a peer that is not known to be of this ensemble",
			"peer", remote.ID, "addr", remote.Addr, "more", more)
	}
	return fmt.Errorf("%w: %q is unknown to %q", code, remote.ID, p.node.cfg.ID)
}

func (p *peers) isAbandoned(remote raftnet.Identity) bool {
	if p.hasAbandoned == nil || len(p.node.servers()) > 0 || remote.Cluster != "" {
		return false
	}
	// It may have got an ensemble since this connection's handshake.
	return p.contactWith(remote.Storage).cluster == "" && p.hasAbandoned(remote.Storage)
}

// displaced reports whether a call has failed because another instance runs at the member's
// address. That is how a member with a generated id returns with an empty directory. One
// that is known shows only that addresses have changed hands.
func displaced(failure error, known func(id string) bool) bool {
	other, ok := errors.AsType[*raftnet.IdentityError](failure)
	return ok && other.Want != "" && other.Claimed != other.Want && !known(other.Claimed)
}
