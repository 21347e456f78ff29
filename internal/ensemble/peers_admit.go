// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// identity is what this member says of itself in every handshake.
func (p *peers) identity() raftnet.Identity {
	n := p.node
	return raftnet.Identity{
		Cluster: p.cluster(), ID: n.cfg.ID, Addr: n.cfg.Advertise,
		Storage: n.store.StorageID, Incarnation: n.store.Incarnation,
	}
}

// admit rejects a peer from another ensemble, one that was removed, and one that
// was restored from an old copy of its disk. The last has forgotten its votes and
// could vote twice in one term, so the check runs before any Raft message (D18).
func (p *peers) admit(remote raftnet.Identity) error {
	n := p.node
	cluster, storage := p.cluster(), p.storageOf(remote.ID)
	var incarnation uint64
	removed := false
	n.machine.Read(func(st *state.State) {
		if r := st.Member(remote.ID); r != nil && r.Storage == remote.Storage {
			removed = r.Removed
			if o := st.Origin(remote.ID); o != nil {
				incarnation = o.Incarnation
			}
		}
	})
	switch {
	case remote.ID == n.cfg.ID && remote.Incarnation == n.store.Incarnation:
		return nil // this member has dialed itself, at an address that it did not know as its own
	case remote.ID == n.cfg.ID:
		return fmt.Errorf("%w: the peer has this member's id, %q", state.ErrBadArguments, remote.ID)
	case cluster != "" && remote.Cluster != "" && cluster != remote.Cluster:
		return p.errOtherCluster(remote)
	case storage != "" && storage != remote.Storage:
		p.noteReplaced(remote.ID)
		return nil // the peer is a new replica, and may ask the leader for the place of the old one
	case removed && !p.notifiesOfRemoval(remote.ID):
		return fmt.Errorf("%w: %q was removed", state.ErrNotMember, remote.ID)
	case predates(remote.Incarnation, incarnation) || olderRun(remote, p.lastHandshake(remote.ID)):
		return errEarlierRun(remote.ID)
	}
	return nil
}

func (p *peers) noteReplaced(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if inSorted(p.members, id) {
		p.replaced[id] = true
	}
}

// remember records a handshake, unless the peer has had a later incarnation.
func (p *peers) remember(remote raftnet.Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last, met := p.known[remote.ID]
	if olderRun(remote, last) {
		return
	}
	if !met && len(p.known) >= maxKnown {
		maps.DeleteFunc(p.known, func(id string, _ raftnet.Identity) bool { return !inSorted(p.members, id) })
	}
	if last.Storage == remote.Storage { // handshakes may overtake each other
		remote.Cluster = cmp.Or(remote.Cluster, last.Cluster)
	}
	p.known[remote.ID] = remote
	delete(p.replaced, remote.ID)
}

func olderRun(remote, last raftnet.Identity) bool {
	return last.Storage == remote.Storage && predates(remote.Incarnation, last.Incarnation)
}

// predates reports whether an incarnation comes from an older copy of a
// directory than newest does. The upper half of an incarnation counts starts
// and the lower half is random, so two starts from the same copy differ. The
// first release adds 1 for each start instead, so a slightly higher number is
// accepted.
func predates(incarnation, newest uint64) bool {
	return incarnation < newest || incarnation > newest+1<<16 && incarnation>>32 == newest>>32
}

func errOlderCopy(id string) error {
	return fmt.Errorf("%w: %q runs on an older copy of its directory, and has lost what it acknowledged since: "+
		"empty the directory and restart it", state.ErrWiped, id)
}

// errEarlierRun is errOlderCopy for a handshake. That may have waited in the listen
// queue while this member was paused, and outlived the process that sent it.
func errEarlierRun(id string) error {
	return fmt.Errorf("%w; but if %q was only restarted and keeps running, do nothing: "+
		"this connection is left over from its earlier run", errOlderCopy(id), id)
}

func (p *peers) errOtherCluster(remote raftnet.Identity) error {
	return fmt.Errorf("%w: %q has the log of %s and %q that of %s: switching ensembles needs an empty directory, "+
		"but keep the old one, which may have the only copy of its data; if an address was only reused, do nothing",
		state.ErrClusterMismatch, p.node.cfg.ID, p.cluster(), remote.ID, remote.Cluster)
}

// storageOf returns a member's storage id, or "" if it is unknown. The newest
// configuration knows best, then the state, the log, and the last handshake.
func (p *peers) storageOf(id string) string {
	if !p.node.life.booting() {
		if addr := string(p.node.raftAddress(id)); addr != id {
			return addr
		}
	}
	if storage := p.node.record(id).Storage; storage != "" {
		return storage
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if storage := p.logged[id].Storage; storage != "" || !inSorted(p.members, id) {
		return storage
	}
	return p.known[id].Storage
}

// checkStorage rejects a peer that has a member's id but another data directory. It does
// not know what that member has voted for and acknowledged.
func (p *peers) checkStorage(remote raftnet.Identity) error {
	if storage := p.storageOf(remote.ID); storage != "" && storage != remote.Storage {
		return fmt.Errorf("%w: %q responds with a different data directory", state.ErrUnavailable, remote.ID)
	}
	return nil
}

// mustRejoin reports whether a peer has no place in the ensemble as this member
// knows it, but could get one from the leader. A peer that names the ensemble has
// been a member, even if the state has forgotten it.
func (p *peers) mustRejoin(remote raftnet.Identity) bool {
	n := p.node
	if !n.canReplace() || n.life.booting() {
		return false
	}
	wasMember := remote.Cluster != "" || p.storageOf(remote.ID) != ""
	return p.checkStorage(remote) != nil || !n.isServer(remote.ID) && wasMember
}

// handleHello tells a peer whether it is still a member, and whether this member
// belongs to an ensemble.
func (p *peers) handleHello(from raftnet.Identity) []byte {
	err := p.admit(from) // admit runs again, because the peer may have been removed since its handshake
	if err == nil && p.mustRejoin(from) {
		err = fmt.Errorf("%w: %q", state.ErrNotMember, from.ID)
	}
	if errors.Is(err, state.ErrNotMember) {
		return response(err, nil)
	}
	return response(nil, codec.AppendBool(nil, p.cluster() != ""))
}

// admitRaft decides which requests reach raft: those of members, and in elections
// only those of voters.
func (p *peers) admitRaft(remote raftnet.Identity, rpc any) error {
	n := p.node
	select {
	case <-n.life.booted:
		// The request waits for the boot, because a rejected candidate would
		// lose a whole election timeout.
	case <-n.life.done():
		return state.ErrUnavailable
	}
	var err error
	switch rpc := rpc.(type) {
	case *raft.RequestVoteRequest:
		err = p.admitCandidate(remote, &rpc.RPCHeader, logEnd{rpc.LastLogIndex, rpc.LastLogTerm})
	case *raft.RequestPreVoteRequest:
		err = p.admitCandidate(remote, &rpc.RPCHeader, logEnd{rpc.LastLogIndex, rpc.LastLogTerm})
	case *raft.TimeoutNowRequest:
		err = p.admitCandidate(remote, &rpc.RPCHeader, logEnd{})
	}
	if err == nil {
		err = p.admitCaller(remote)
	}
	if err == nil {
		err = n.admitGeneration(rpc)
	}
	if err == nil {
		err = p.adoptCluster(remote, rpc)
	}
	if a, ok := rpc.(*raft.AppendEntriesRequest); ok && err == nil && a.LeaderCommitIndex > n.leaderCommit.Load() {
		n.leaderCommit.Store(a.LeaderCommitIndex)
	}
	return err
}

// admitCandidate rejects an observer's part in an election. But a candidate whose
// log is newer may have been promoted by an entry that this member has missed,
// and raft would refuse it by the stale configuration (D45). Raft uses the id in
// the header only for that check, so it gets a voter's. The vote itself goes to
// the header's address.
func (p *peers) admitCandidate(remote raftnet.Identity, header *raft.RPCHeader, log logEnd) error {
	n := p.node
	if log.index > 1 && n.lastIndex() == 0 && !n.store.Voted() {
		return fmt.Errorf("%w: it may have lost its data, so it only votes during bootstrap", state.ErrUnavailable)
	}
	// A first entry may be older than the ensemble that this instance has met since.
	if log.index == 1 && n.lastIndex() == 0 && len(n.markers.met.get()) > 0 {
		return fmt.Errorf("%w: it has met an ensemble, so it does not vote for a bootstrap", state.ErrUnavailable)
	}
	switch voters := n.voters(); {
	case len(voters) == 0 || slices.Contains(voters, remote.ID):
	case log.newerThan(n.logEnd()):
		header.ID = []byte(voters[0])
	case n.isServer(remote.ID):
		return fmt.Errorf("%w: %q", state.ErrNotMember, remote.ID)
	}
	return nil
}

// adoptCluster keeps this member to the log of one ensemble: the first that sends
// it entries. Raft would take the first entry of one ensemble for that of another.
func (p *peers) adoptCluster(remote raftnet.Identity, rpc any) error {
	cluster := p.cluster()
	if remote.Cluster == "" || cluster == remote.Cluster {
		return nil
	}
	if cluster != "" {
		return p.errOtherCluster(remote)
	}
	p.remember(remote) // its handshake has come too early for that
	entries, _ := rpc.(*raft.AppendEntriesRequest)
	if _, snapshot := rpc.(*raft.InstallSnapshotRequest); snapshot || entries != nil && len(entries.Entries) > 0 {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.adopted = remote.Cluster
	}
	return nil
}

// connRefused stops this member when the peer at addr says that it has no place in
// the ensemble. A member that still boots is refused again later.
func (p *peers) connRefused(remote raftnet.Identity, addr string, err *raftnet.RefusedError) {
	n, code := p.node, refusalCode(err)
	if code != 0 && !n.life.booting() && (code != state.ErrClusterMismatch || p.hasWrongLog(remote, addr, err)) {
		n.life.fail(&zkerr.Error{Op: "member", Code: code, Err: err})
	}
}

// hasWrongLog decides who is wrong if a peer is of another ensemble. It is never a member
// that has had a leader, or one that discovers its peers.
func (p *peers) hasWrongLog(remote raftnet.Identity, addr string, refusal error) bool {
	cfg := p.node.cfg
	if p.node.hadLeader.Load() || cfg.Discover != nil {
		return false
	}
	listed := p.lists(remote)
	e := bootstrap.Evidence{
		Listed: listed || slices.Contains(cfg.givenAddrs(), addr),
		Named:  listed && p.trustsNames(readRival(refusal)),
	}
	p.observe(&e, remote)
	return e.Proves()
}

// refusalCode returns why admit of a peer has refused a connection, or 0.
func refusalCode(err error) state.Code {
	refused, ok := errors.AsType[*raftnet.RefusedError](err)
	if !ok {
		return 0
	}
	if c, ok := refused.Cause.(state.Code); ok {
		return c
	}
	for _, r := range [...]struct { // the first release sends only text
		code state.Code
		text string
	}{
		{state.ErrNotMember, state.ErrNotMember.Error()},
		{state.ErrWiped, "member came back without its storage"},
		{state.ErrClusterMismatch, state.ErrClusterMismatch.Error()},
		{state.ErrWiped, "an earlier incarnation of"},
	} {
		if strings.HasPrefix(refused.Reason, r.text) || strings.Contains(refused.Reason, ": "+r.text) {
			return r.code
		}
	}
	return 0
}

// notifyRegressed tells a follower to stop, because its log ends before an entry
// that it has acknowledged. The first release does not know the call.
func (p *peers) notifyRegressed(id string, _ uint64) {
	n := p.node
	n.life.Spawn(func() {
		n.log.Error("a member has lost entries that it had acknowledged", "member", id, "err", errOlderCopy(id))
		ctx, cancel := context.WithTimeout(n.life.ctx, 2*proposer.ResendAfter)
		defer cancel()
		for attempt := 0; ; attempt++ {
			_, err := p.call(ctx, id, kindRegressed, nil)
			if err == nil || state.CodeOf(err) == state.ErrUnimplemented || !wait.Sleep(ctx, wait.Backoff(attempt)) {
				return
			}
		}
	})
}

// checkNoCopyRuns fails if another process runs on this data directory or on a copy of
// it. The others would reject the process that came first, although its log has
// more. So a member at a new address checks its old ones before it calls a peer.
func (p *peers) checkNoCopyRuns(ctx context.Context) error {
	n := p.node
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Election/2) // after that raft campaigns by itself
	defer cancel()
	addrs, _ := p.resolve(ctx, n.cfg.ID)
	for _, addr := range addrs {
		if addr == n.cfg.Advertise {
			continue
		}
		// The error is ignored, because the handshake identifies the peer even
		// if it refuses the call.
		_, who, _ := p.net.CallAddr(ctx, addr, kindHello, nil)
		if who.Storage == n.store.StorageID && who.Incarnation != n.store.Incarnation {
			err := fmt.Errorf("%q runs on it at %s, or on a copy of it: stop that one first, "+
				"or start this one with an empty directory and an id of its own", n.cfg.ID, addr)
			return &zkerr.Error{Op: "open", Path: n.cfg.Dir, Code: state.ErrLocked, Err: err}
		}
	}
	return nil
}
