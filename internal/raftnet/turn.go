// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Raft does one thing after the other, and a slow disk or a snapshot keeps it long. So a request is handed to it only when
// it has answered the one before: that way this end knows what raft is at, can speak for it meanwhile, and can keep
// everybody else away between the steps of an installation.

// raftRequest is what raft is at.
type raftRequest struct {
	from    peerIncarnation // the leader whose request it is; nobody's if it is about an election
	term    uint64          // in which it leads
	since   time.Time
	install *snapshotReader // of a snapshot, which may take any time; nil if it is none
	holds   func() bool     // if not nil, raft hears of it only where this is true when its turn has come
}

// takeTurn waits until raft has answered everybody else. Who has the turn must end it.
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

// submit gives raft a request and returns where the answer will be. Its caller has the turn.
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

// deliver has raft answer a request. When it gives up raft may still answer, into the void.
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

// await waits for raft's answer for as long as there is a raft.
func (n *Net) await(response <-chan raft.RPCResponse) (raft.RPCResponse, error) {
	select {
	case got := <-response:
		return got, nil
	case <-n.ctx.Done():
		return raft.RPCResponse{}, ErrClosed
	}
}

// A heartbeat is how a leader asks whether a member is there.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && len(a.Entries) == 0
}

// heartbeatTimeout is how long a heartbeat waits for raft before this end looks whether it may answer by itself.
const heartbeatTimeout = 20 * time.Millisecond

// heartbeat answers a heartbeat. Where raft is long at something for the same leader in the same term, storing or applying
// entries or taking over a snapshot, that leader need not wait for it: all that it makes of the answer is that the member is
// there. It must not step down because a disk is slow.
func (n *Net) heartbeat(ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest) (raft.RPCResponse, error) {
	for {
		short, cancel := context.WithTimeout(ctx, heartbeatTimeout)
		got, err := n.deliver(short, w, a)
		cancel()
		if err == nil || ctx.Err() != nil {
			return got, err
		}
		if n.busyFor(w) {
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: a.ProtocolVersion}, Term: a.Term, Success: true}}, nil
		}
	}
}

// busyFor reports whether raft is at something for the same leadership. What takes longer than a CallTimeout does not
// count, for then raft is stuck: the store gives up before. A snapshot may take any time; the store watches over each step
// of it, and its contents must not stand still.
func (n *Net) busyFor(w raftRequest) bool {
	if n.cfg.Stalled() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current.from == w.from && n.current.term == w.term && (n.current.install != nil || time.Since(n.current.since) < n.cfg.CallTimeout)
}

// install has raft take over a snapshot, unless it has it, and closes begun when raft waits for the contents. Until then it
// ends with ctx.
//
// Raft itself would take any snapshot, also one that it has and one that is older than its state. And it does not notice
// that its log ends elsewhere afterwards: where it ended beyond the snapshot, raft would go on believing so. Both are
// settled by AppendEntries of the same leader, which say no more than that the snapshot's last entry is in the leader's log,
// as it is. The first asks whether raft has that entry; the other one, after the installation, has raft take it for the
// last one of its log if it has not. The store knows that entry and stores nothing.
//
// Nothing comes in between. Other requests wait for their turn. Raft may look at its own clock, and stand for election with
// the log that it believes in; but that one is still there, see raftstore.Store.DeleteRange, and so is good for an election
// as it was before; and no vote leaves this member until all is done, so that no newer term can come in.
func (n *Net) install(ctx context.Context, w raftRequest, cmd *raft.InstallSnapshotRequest, contents *snapshotReader, begun chan<- struct{}) (got raft.RPCResponse, err error) {
	if err := n.takeTurn(ctx); err != nil {
		return got, err
	}
	defer n.endTurn()
	has, err := n.appendOwn(ctx, w, &raft.AppendEntriesRequest{RPCHeader: cmd.RPCHeader, Term: cmd.Term, PrevLogEntry: cmd.LastLogIndex, PrevLogTerm: cmd.LastLogTerm})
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
		term = r.Term // of an election before the installation: what the entry says is true in any term
	}
}

// appendOwn has raft answer an AppendEntries that this end has made. Its caller has the turn.
func (n *Net) appendOwn(ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest) (*raft.AppendEntriesResponse, error) {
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

// Installing reports whether raft receives or restores a snapshot. Meanwhile it does nothing else: it neither stands for
// election nor votes.
func (n *Net) Installing() bool { return n.installing.Load() > 0 }
