// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Raft handles one request at a time, and a slow disk or a snapshot can keep it
// busy for long. So the Net submits a request only after raft has answered the
// previous one. The Net thus knows what raft is doing, can answer heartbeats
// for it, and can keep other requests out from between the steps of an
// installation.

// raftRequest describes the request that raft is handling.
type raftRequest struct {
	from    peerIncarnation // the leader that sent it; zero for an election
	term    uint64          // in which it leads
	since   time.Time
	install *snapshotReader // nil unless it is a snapshot, which may take any time
	holds   func() bool     // if not nil, must report true just before raft gets it
}

// takeTurn waits until raft has answered all earlier requests. The caller must
// call endTurn.
func (n *Net) takeTurn(ctx context.Context) error {
	select {
	case n.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return errAbandoned
	}
}

func (n *Net) endTurn() {
	n.setCurrent(raftRequest{})
	<-n.turn
}

func (n *Net) setCurrent(w raftRequest) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.current = w
}

// submit gives raft a request, and returns the channel for its response. The
// caller has the turn.
func (n *Net) submit(ctx context.Context, w raftRequest, rpc raft.RPC) (<-chan raft.RPCResponse, error) {
	response := make(chan raft.RPCResponse, 1)
	rpc.RespChan = response
	select {
	case n.consumer <- rpc:
		w.since = time.Now()
		n.setCurrent(w)
		return response, nil
	case <-ctx.Done():
		return nil, errAbandoned
	}
}

// deliver submits a request and waits for the response. If ctx ends first, the
// turn is kept until raft responds.
func (n *Net) deliver(ctx context.Context, w raftRequest, cmd any) (raft.RPCResponse, error) {
	if err := n.takeTurn(ctx); err != nil {
		return raft.RPCResponse{}, err
	}
	if w.holds != nil && !w.holds() {
		n.endTurn()
		return raft.RPCResponse{}, errAbandoned
	}
	response, err := n.submit(ctx, w, raft.RPC{Command: cmd})
	if err != nil {
		n.endTurn()
		return raft.RPCResponse{}, err
	}
	select {
	case got := <-response:
		n.endTurn()
		return got, nil
	case <-ctx.Done():
	}
	n.spawn(func() {
		defer n.endTurn()
		n.await(response)
	})
	return raft.RPCResponse{}, errAbandoned
}

// await waits for raft's response, or for Close.
func (n *Net) await(response <-chan raft.RPCResponse) (raft.RPCResponse, error) {
	select {
	case got := <-response:
		return got, nil
	case <-n.ctx.Done():
		return raft.RPCResponse{}, ErrClosed
	}
}

// isHeartbeat reports whether a is a heartbeat, which carries no log position.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && len(a.Entries) == 0
}

// heartbeatTimeout is how long a heartbeat waits for raft before the Net
// considers answering it.
const heartbeatTimeout = 20 * time.Millisecond

// heartbeat answers a heartbeat. If raft is busy with entries or a snapshot
// from the same leader and term, the Net answers in its place. The leader only
// learns that this member is alive, and must not step down because a follower's
// disk is slow.
func (n *Net) heartbeat(ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest) (raft.RPCResponse, error) {
	for {
		short, cancel := context.WithTimeout(ctx, heartbeatTimeout)
		got, err := n.deliver(short, w, a)
		cancel()
		if err == nil || ctx.Err() != nil {
			return got, err
		}
		if n.busyFor(w) {
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{
				RPCHeader: raft.RPCHeader{ProtocolVersion: a.ProtocolVersion},
				Term:      a.Term,
				Success:   true,
			}}, nil
		}
	}
}

// busyFor reports whether raft is handling a request from the same leader and
// term. After CallTimeout raft counts as stuck, since the store would have
// timed out before. A snapshot may take any time, because the store and
// snapshotReader time each of its steps.
func (n *Net) busyFor(w raftRequest) bool {
	if n.cfg.Stalled() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current.from == w.from && n.current.term == w.term &&
		(n.current.install != nil || time.Since(n.current.since) < n.cfg.CallTimeout)
}

// install makes raft install a snapshot, unless it has that state. It closes
// begun once raft waits for the contents, and until then it ends with ctx.
//
// Raft alone would install any snapshot, even one older than its state. And if
// its log ended beyond the snapshot, it would keep that last index afterwards.
// Two AppendEntries in the leader's name correct this, and claim only that the
// snapshot's last entry is in the leader's log. The first asks whether raft has
// that entry. The second, after the installation, makes it raft's last entry.
// The store knows that entry and writes nothing.
//
// Other requests wait for their turn, so none comes in between. Raft may time
// out and campaign with its old log, which is safe because that log is still
// stored (see raftstore.Store.DeleteRange). The Net requests no vote until the
// installation is done, so no newer term can begin.
func (n *Net) install(
	ctx context.Context,
	w raftRequest,
	cmd *raft.InstallSnapshotRequest,
	contents *snapshotReader,
	begun chan<- struct{},
) (got raft.RPCResponse, err error) {
	if err := n.takeTurn(ctx); err != nil {
		return got, err
	}
	defer n.endTurn()
	has, err := n.appendOwn(ctx, w, &raft.AppendEntriesRequest{
		RPCHeader:    cmd.RPCHeader,
		Term:         cmd.Term,
		PrevLogEntry: cmd.LastLogIndex,
		PrevLogTerm:  cmd.LastLogTerm,
	})
	switch {
	case err != nil:
		return got, err
	case has.Success || has.Term > cmd.Term:
		got.Error = n.cfg.Flushed(cmd.LastLogIndex)
		got.Response = &raft.InstallSnapshotResponse{RPCHeader: has.RPCHeader, Term: has.Term, Success: has.Success}
		return got, nil
	case n.cfg.Applied() >= cmd.LastLogIndex:
		got.Error = fmt.Errorf("the snapshot ends at entry %d, and %d are applied", cmd.LastLogIndex, n.cfg.Applied())
		return got, nil
	}
	n.installing.Add(1)
	defer n.installing.Add(-1)
	w.install = contents
	response, err := n.submit(ctx, w, raft.RPC{Command: cmd, Reader: contents})
	if err != nil {
		return got, err
	}
	close(begun)
	if got, err = n.await(response); err != nil {
		return got, err
	}
	if r, ok := got.Response.(*raft.InstallSnapshotResponse); !ok || got.Error != nil || !r.Success {
		return got, nil
	}
	last := []*raft.Log{{Index: cmd.LastLogIndex, Term: cmd.LastLogTerm, Type: raft.LogNoop}}
	for term := cmd.Term; ; {
		r, err := n.appendOwn(n.ctx, w, &raft.AppendEntriesRequest{RPCHeader: cmd.RPCHeader, Term: term, Entries: last})
		if err != nil || r.Term <= term {
			return got, err
		}
		term = r.Term // from an earlier election; the entry is valid in any term
	}
}

// appendOwn submits an AppendEntries that the Net has made, and returns the
// response. The caller has the turn.
func (n *Net) appendOwn(
	ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest,
) (*raft.AppendEntriesResponse, error) {
	response, err := n.submit(ctx, w, raft.RPC{Command: a})
	if err != nil {
		return nil, err
	}
	got, err := n.await(response)
	if err != nil {
		return nil, err
	}
	if got.Error != nil {
		return nil, got.Error
	}
	r, ok := got.Response.(*raft.AppendEntriesResponse)
	if !ok {
		return nil, fmt.Errorf("raftnet: raft answers an AppendEntries with %T", got.Response)
	}
	return r, nil
}

// Installing reports whether raft is receiving or restoring a snapshot.
// Meanwhile it neither campaigns nor votes.
func (n *Net) Installing() bool { return n.installing.Load() > 0 }
