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

// This file decides which peers belong to this ensemble (D70). Neither a peer's
// ID nor its address is enough for that. Two installations of the same Helm
// chart have the same member IDs, and one can take over the other's IP
// addresses while DNS still returns the old answers.
//
// The rule depends on the phase that this instance is in:
//
//   - Once this instance is in an ensemble, a peer belongs if its handshake has
//     that ensemble's ID. A peer also belongs if it has the storage ID that is
//     recorded for its member ID.
//   - While this instance is bootstrapping, a peer belongs if the two have
//     dialed each other, which shows that their address lists agree. If only
//     one of the two has found the other through its list, that list must be
//     proven not to be stale.
//   - While this instance is joining, a peer belongs if this instance has
//     dialed the peer's ensemble, or if an operator has told that ensemble to
//     add this instance. The instance itself asks to be added only at the
//     addresses in Config.Join, or at listed addresses that are proven to
//     belong to the intended ensemble.
//
// A peer that does not belong to this ensemble by these rules is called a
// stranger. A stranger may ask what is running at this address, and may ask to
// be added. All its other calls are rejected, and its address is not
// remembered.

// met is called for each handshake that both ends have accepted. It collects
// evidence on whether the peer belongs to this installation, and remembers the
// peer's address if the peer is a member.
func (p *peers) met(remote raftnet.Identity, dialed bool) {
	if remote.Cluster == "" || p.cluster() == "" {
		p.noteContact(remote, dialed)
		// A peer that Config.Peers lists may be unable to dial this instance.
		// To accept it anyway, check whether it announces the IP address that
		// Config.Peers has for it. A matching host name is not enough, because
		// a name without its domain can be the same in other installations.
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

// allow permits the ensemble with the given ID to add this instance as a
// member. It does nothing if the instance already has an ensemble.
func (p *peers) allow(cluster string) {
	if cluster != "" && p.cluster() == "" {
		p.allowed.add(cluster)
	}
}

// belongs reports whether a peer belongs to this ensemble, or is taking part in
// its bootstrap.
func (p *peers) belongs(remote raftnet.Identity) bool {
	cluster, theirs := p.cluster(), remote.Cluster
	if theirs == "" { // the peer may have joined an ensemble since this connection was opened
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
	case cluster != "": // one of the initial voters may start after the others have bootstrapped
		return acquainted && storage == "" && !p.node.life.booting() && p.node.isServer(remote.ID)
	}
	return acquainted
}

// mayAdd reports whether a peer is from an ensemble that is permitted to add
// this instance. The instance becomes a member of that ensemble when it
// receives the first log entries from it.
func (p *peers) mayAdd(remote raftnet.Identity) bool {
	c := p.contactWith(remote.Storage)
	theirs := cmp.Or(remote.Cluster, c.cluster)
	if p.cluster() != "" || theirs == "" || !c.dialed && !c.proven && !slices.Contains(p.allowed.list(), theirs) {
		return false
	}
	p.allowed.add(theirs) // renew the permission, because a snapshot may take long to arrive
	return true
}

// isMember is like belongs, but it returns false for a peer that has this
// member's own ID, or that has another member's ID with a different data
// directory.
func (p *peers) isMember(remote raftnet.Identity) bool {
	return remote.ID != p.node.cfg.ID && p.belongs(remote) && p.checkStorage(remote) == nil
}

// admitCaller returns an error if a call comes from a peer that is not known to
// belong to this ensemble. It also rejects a bootstrapper that this instance no
// longer endorses, because other instances may have bootstrapped an ensemble in
// the meantime.
func (p *peers) admitCaller(remote raftnet.Identity) error {
	// mayAdd must be checked before belongs, because this instance may get its
	// ensemble between the two checks. In the other order, both could then
	// return false.
	if p.mayAdd(remote) || p.belongs(remote) && !p.isAbandoned(remote) {
		return nil
	}
	level, code := slog.LevelWarn, state.ErrNotMember
	if p.cluster() == "" { // the caller may simply have dialed before this instance dialed it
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
	// The peer may have joined an ensemble since this connection's handshake,
	// so its latest handshake is checked too.
	return p.contactWith(remote.Storage).cluster == "" && p.hasAbandoned(remote.Storage)
}

// displaced reports whether a call to a member has failed because an unknown
// instance now runs at the member's address. This happens when a member with a
// generated ID restarts with an empty data directory, and so gets a new ID.
//
// displaced returns false if known returns true for the ID of the instance that
// responded, because that shows only that addresses have been reassigned among
// the members.
func displaced(failure error, known func(id string) bool) bool {
	other, ok := errors.AsType[*raftnet.IdentityError](failure)
	return ok && other.Want != "" && other.Claimed != other.Want && !known(other.Claimed)
}
