// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// identity is what this member announces on every stream.
func (e *Ensemble) identity() raftnet.Identity {
	return raftnet.Identity{Cluster: e.cluster(), ID: e.cfg.ID, Storage: e.store.StorageID, Incarnation: e.store.Incarnation, Addr: e.cfg.Advertise}
}

// admit decides whether this member talks to another, before anything of raft is exchanged (D27).
func (e *Ensemble) admit(remote raftnet.Identity) error {
	mine, storage := e.cluster(), e.storageOf(remote.ID)
	var run uint64
	removed := false
	e.machine.Read(func(st *state.State) {
		if r := st.Member(remote.ID); r != nil && r.Storage == remote.Storage {
			removed = r.Removed
			if o := st.Origin(remote.ID); o != nil {
				run = o.Incarnation
			}
		}
	})
	switch {
	case remote.ID == e.cfg.ID:
		if remote.Incarnation == e.store.Incarnation {
			return nil // it asks itself, at an address that it did not know for its own
		}
		return fmt.Errorf("%w: it calls itself %q, which is this member's id", state.ErrBadArguments, remote.ID)
	case mine != "" && remote.Cluster != "" && mine != remote.Cluster:
		return e.mismatch(remote)
	case storage != "" && storage != remote.Storage:
		e.peers.noteReplaced(remote.ID)
		return nil // a stranger, who may ask the leader for the place of its namesake
	case removed && !e.lead.Load().dismisses(remote.ID):
		return fmt.Errorf("%w: %q was removed", state.ErrNotMember, remote.ID)
	case predates(remote.Incarnation, run):
		return olderCopy(remote.ID)
	}
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	have, met := e.peers.known[remote.ID]
	if have.Storage == remote.Storage && predates(remote.Incarnation, have.Incarnation) {
		return olderCopy(remote.ID)
	}
	if !met && len(e.peers.known) >= maxKnown {
		for id := range e.peers.known {
			if !slices.Contains(e.peers.members, id) {
				delete(e.peers.known, id)
			}
		}
	}
	e.peers.known[remote.ID] = remote
	delete(e.peers.replaced, remote.ID)
	return nil
}

// storageOf is the storage that a member has: by the newest configuration, committed or not, else by the state, the log as it was opened,
// or its last handshake. It is "" if nobody knows. Who has another one is not that member: it may have forgotten what that one
// has voted and acknowledged.
func (e *Ensemble) storageOf(id string) (storage string) {
	if !e.booting() {
		if addr := string(e.addressOf(id)); addr != id {
			return addr
		}
	}
	e.machine.Read(func(st *state.State) {
		if r := st.Member(id); r != nil {
			storage = r.Storage
		}
	})
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	if storage == "" {
		storage = e.peers.logged[id].Storage
	}
	if storage == "" && slices.Contains(e.peers.members, id) {
		storage = e.peers.known[id].Storage
	}
	return storage
}

// addressOf is what the configuration has for a member's address: its storage, or its id where that was not known, and in
// ensembles of an earlier format.
func (e *Ensemble) addressOf(id string) raft.ServerAddress {
	for _, s := range e.configuration() {
		if string(s.ID) == id {
			return s.Address
		}
	}
	return raft.ServerAddress(id)
}

// meant refuses who answers where this member looks for its namesake.
func (e *Ensemble) meant(remote raftnet.Identity) error {
	if storage := e.storageOf(remote.ID); storage != "" && storage != remote.Storage {
		return fmt.Errorf("%w: another storage than that of %q answers", state.ErrUnavailable, remote.ID)
	}
	return nil
}

// succeeds reports whether another storage can take a member's place yet: all members have to know how.
func (e *Ensemble) succeeds() (can bool) {
	e.machine.Read(func(st *state.State) { can = st.Feature >= state.FormatSuccessors })
	return can
}

// outside reports whether a member is to ask the leader for its place: it has none by what this one knows.
func (e *Ensemble) outside(remote raftnet.Identity) bool {
	return e.succeeds() && !e.booting() && (e.meant(remote) != nil || !e.isServer(remote.ID) && e.storageOf(remote.ID) != "")
}

// predates reports whether a run of a member cannot have come after another one of the same storage: it is the same or counts
// further. Runs of one count differ by chance, but for those of the first release, which adds 1 to what it finds.
func predates(run, newest uint64) bool {
	return run < newest || run > newest+1<<16 && run>>32 == newest>>32
}

func olderCopy(id string) error {
	return fmt.Errorf("%w: %q runs on an older copy of its directory, and has forgotten what it said since: empty that, and start it again", state.ErrWiped, id)
}

// maxKnown bounds how many members, strangers included, are remembered from handshakes.
const maxKnown = 1024

// belongs reports whether another is of this ensemble, as far as this member knows: it is in the configuration, or it
// names the ensemble, which a member that lags behind has to take for an answer. A member without a configuration, which
// has not joined yet, takes everybody's word, and so does one whose log does not say yet whose it is.
func (e *Ensemble) belongs(remote raftnet.Identity) bool {
	servers := e.configuration()
	if g := e.cfg.Discover; g != nil && len(servers) == 0 && g.hasLeft(e, remote) {
		return false // others may have founded without it
	}
	if len(servers) == 0 || slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == remote.ID }) {
		return true
	}
	mine := e.cluster()
	return remote.Cluster != "" && (mine == "" || mine == remote.Cluster)
}

func (e *Ensemble) isServer(id string) bool {
	return slices.ContainsFunc(e.configuration(), func(s raft.Server) bool { return string(s.ID) == id })
}

// admitRaft decides who may speak to raft: members of the ensemble, and of what concerns elections voters alone.
func (e *Ensemble) admitRaft(remote raftnet.Identity, rpc any) error {
	select {
	case <-e.booted: // a vote that is refused now is not asked for again for a second
	case <-e.stop:
		return state.ErrUnavailable
	}
	election, last, lastTerm := true, uint64(0), uint64(0)
	var candidate *raft.RPCHeader
	switch rpc := rpc.(type) {
	case *raft.RequestVoteRequest:
		candidate, last, lastTerm = &rpc.RPCHeader, rpc.LastLogIndex, rpc.LastLogTerm
	case *raft.RequestPreVoteRequest:
		candidate, last, lastTerm = &rpc.RPCHeader, rpc.LastLogIndex, rpc.LastLogTerm
	case *raft.TimeoutNowRequest:
	default:
		election = false
	}
	if last > 1 && e.lastIndex() == 0 && !e.store.Voted() {
		return fmt.Errorf("%w: it may have lost its memory, and votes for founders alone", state.ErrUnavailable)
	}
	if !e.belongs(remote) {
		return fmt.Errorf("%w: %q", state.ErrNotMember, remote.ID)
	}
	votes := !election || e.isVoter(remote.ID) || candidate != nil && e.vouchForCandidate(candidate, last, lastTerm)
	if !votes && e.isServer(remote.ID) {
		return fmt.Errorf("%w: %q", state.ErrNotMember, remote.ID)
	}
	err := e.hear(remote, rpc)
	if a, ok := rpc.(*raft.AppendEntriesRequest); ok && err == nil && a.LeaderCommitIndex > e.told.Load() {
		e.told.Store(a.LeaderCommitIndex)
	}
	return err
}

// ensemble is the id of the ensemble whose log this member has, "" if it has none or does not know.
func (e *Ensemble) cluster() string {
	if id := e.store.Ensemble(); id != "" {
		return id
	}
	e.peers.mu.Lock()
	heard := e.peers.ensemble
	e.peers.mu.Unlock()
	if heard != "" {
		return heard
	}
	var id string
	e.machine.Read(func(st *state.State) { id = st.Cluster })
	return id
}

// hear keeps this member to the log of one ensemble. The first that sends it entries decides which, and no other is heard:
// raft would take the first entry of one for that of another.
func (e *Ensemble) hear(remote raftnet.Identity, rpc any) error {
	mine := e.cluster()
	if remote.Cluster == "" || mine == remote.Cluster {
		return nil
	}
	if mine != "" {
		return e.mismatch(remote)
	}
	switch rpc := rpc.(type) {
	case *raft.AppendEntriesRequest:
		if len(rpc.Entries) == 0 {
			return nil
		}
	case *raft.InstallSnapshotRequest:
	default:
		return nil
	}
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	e.peers.ensemble = remote.Cluster
	return nil
}

func (e *Ensemble) mismatch(remote raftnet.Identity) error {
	return fmt.Errorf("%w: %q has the log of %s and %q that of %s: to change over a member needs an empty directory", state.ErrClusterMismatch, e.cfg.ID, e.cluster(), remote.ID, remote.Cluster)
}
