// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft handles one request at a time, and a slow disk or a snapshot can keep it
// busy for a long time. The Net therefore submits a request only after raft has
// answered the previous request. This way the Net always knows what raft is
// working on, so it can answer heartbeats on raft's behalf, and can prevent
// other requests from running between the steps of a snapshot installation.

// inbox hands requests to raft, one at a time.
type inbox struct {
	ctx   context.Context   // canceled when the Net is closed
	spawn func(func()) bool // see Net.spawn

	// These fields are copied from Config.
	callTimeout time.Duration
	stalled     func() bool
	writing     func() bool
	applied     func() uint64
	oldest      func() (index, term uint64)
	flushed     func(ctx context.Context, index uint64) error

	consumer   chan raft.RPC // raft receives its requests from this channel
	permit     chan struct{} // a semaphore that must be held to submit a request to raft
	installing atomic.Int32  // the number of snapshots being installed

	// Raft responds on this channel. Only the holder of the permit uses it.
	response chan raft.RPCResponse

	mu      sync.Mutex
	current raftRequest // the request that raft is handling; zero if there is none
}

func newInbox(ctx context.Context, cfg Config, spawn func(func()) bool) *inbox {
	return &inbox{
		ctx:         ctx,
		spawn:       spawn,
		callTimeout: cfg.CallTimeout,
		stalled:     cfg.Stalled,
		writing:     cfg.Writing,
		applied:     cfg.Applied,
		oldest:      cfg.Oldest,
		flushed:     cfg.Flushed,
		consumer:    make(chan raft.RPC),
		permit:      make(chan struct{}, 1),
		response:    make(chan raft.RPCResponse, 1),
	}
}

// raftRequest describes the request that raft is handling.
type raftRequest struct {
	from         peerIncarnation // the leader that sent the request; zero for election requests
	term         uint64          // that leader's term
	since        time.Time
	install      *snapshotReader // set only for a snapshot, which may take arbitrarily long
	precondition func() bool     // if not nil, must return true just before the request is submitted
}

// acquire takes the permit, which means waiting until raft has answered all
// earlier requests. If it succeeds, the caller must call release.
func (in *inbox) acquire(ctx context.Context) error {
	select {
	case in.permit <- struct{}{}:
		return nil
	case <-ctx.Done():
		return errAbandoned
	}
}

func (in *inbox) release() {
	in.setCurrent(raftRequest{})
	<-in.permit
}

func (in *inbox) setCurrent(w raftRequest) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.current = w
}

// submit passes a request to raft. The caller must hold the permit. If submit
// succeeds, the caller must receive from in.response or call await before it
// releases the permit.
func (in *inbox) submit(ctx context.Context, w raftRequest, rpc raft.RPC) error {
	rpc.RespChan = in.response
	select {
	case in.consumer <- rpc:
		w.since = time.Now()
		in.setCurrent(w)
		return nil
	case <-ctx.Done():
		return errAbandoned
	}
}

// deliver passes a request to raft, and waits for raft's response. It holds
// in.permit during that time, so that no other request can be submitted. If ctx
// is done while raft is handling the request, deliver returns early. A
// background goroutine then waits for the response, and releases in.permit.
func (in *inbox) deliver(ctx context.Context, w raftRequest, cmd any) (raft.RPCResponse, error) {
	if err := in.acquire(ctx); err != nil {
		return raft.RPCResponse{}, err
	}
	if w.precondition != nil && !w.precondition() {
		in.release()
		return raft.RPCResponse{}, errAbandoned
	}
	if err := in.submit(ctx, w, raft.RPC{Command: cmd}); err != nil {
		in.release()
		return raft.RPCResponse{}, err
	}
	select {
	case got := <-in.response:
		in.release()
		return got, nil
	case <-ctx.Done():
	}
	in.spawn(func() {
		defer in.release()
		in.await()
	})
	return raft.RPCResponse{}, errAbandoned
}

// await waits until raft responds or the Net is closed.
func (in *inbox) await() (raft.RPCResponse, error) {
	select {
	case got := <-in.response:
		return got, nil
	case <-in.ctx.Done():
		// Raft may still respond, and the next request must not take that
		// response for its own.
		in.response = make(chan raft.RPCResponse, 1)
		return raft.RPCResponse{}, ErrClosed
	}
}

// entries delivers an AppendEntries request to raft.
//
// If earlier responses were lost, the leader may resend entries that this
// member has already compacted into a snapshot. Raft cannot compare such
// entries with its log, so it would reject this request and every later one. In
// that case, this method delivers the request a second time, trimmed to start
// after the oldest entry that raft can still read.
func (in *inbox) entries(ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest) (raft.RPCResponse, error) {
	got, err := in.deliver(ctx, w, a)
	r, ok := got.Response.(*raft.AppendEntriesResponse)
	if !ok || r.Success || !in.compacted(a.PrevLogEntry, a.PrevLogTerm) {
		return got, err
	}
	oldest, oldestTerm := in.oldest()
	rest := *a
	for len(rest.Entries) > 0 && rest.PrevLogEntry < oldest {
		rest.PrevLogEntry, rest.PrevLogTerm = rest.Entries[0].Index, rest.Entries[0].Term
		rest.Entries = rest.Entries[1:]
	}
	if in.compacted(rest.PrevLogEntry, rest.PrevLogTerm) {
		rest.PrevLogEntry, rest.PrevLogTerm = oldest, oldestTerm
	}
	return in.deliver(ctx, w, &rest)
}

// compacted reports whether this member has already compacted the leader's
// entry with the given index and term into a snapshot.
//
// The entry is no longer available for comparison, but that is not needed,
// because compacted entries are committed and so are the same on every leader.
// Only the term is checked. It cannot be later than the term of this member's
// oldest remaining entry. If it is, the leader has a different log, and the
// result is false.
func (in *inbox) compacted(index, term uint64) bool {
	oldest, oldestTerm := in.oldest()
	return index < oldest && term <= oldestTerm
}

// isHeartbeat reports whether the request is a heartbeat, which has neither
// entries nor a previous log index.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && len(a.Entries) == 0
}

// heartbeatTimeout is how long a heartbeat waits for raft before the Net
// considers answering it on raft's behalf.
const heartbeatTimeout = 20 * time.Millisecond

// heartbeat returns the response to a leader's heartbeat, which normally comes
// from raft. However, raft may still be busy with entries or a snapshot that
// the same leader has sent in the same term. In that case this method builds
// the response itself, so that the leader does not step down just because a
// follower's disk is slow. Such a response only tells the leader that this
// member is alive.
func (in *inbox) heartbeat(ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest) (raft.RPCResponse, error) {
	for {
		short, cancel := context.WithTimeout(ctx, heartbeatTimeout)
		got, err := in.deliver(short, w, a)
		cancel()
		if err == nil || ctx.Err() != nil {
			return got, err
		}
		if in.busyFor(w) {
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{
				RPCHeader: raft.RPCHeader{ProtocolVersion: a.ProtocolVersion},
				Term:      a.Term,
				Success:   true,
			}}, nil
		}
	}
}

// busyFor reports whether the Net may answer the heartbeat w on raft's behalf.
// It may do so while raft is handling another request from the same leader and
// term.
//
// Once that other request has taken longer than Config.CallTimeout, raft is
// considered stuck, and busyFor returns false. This time limit does not apply
// while raft waits for the disk or for a snapshot, because the store and
// snapshotReader have their own timeouts.
func (in *inbox) busyFor(w raftRequest) bool {
	if in.stalled() {
		return false
	}
	writing := in.writing()
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.current.from == w.from && in.current.term == w.term &&
		(writing || in.current.install != nil || time.Since(in.current.since) < in.callTimeout)
}

// install makes raft install a snapshot, unless raft already has the state that
// the snapshot contains. It closes the begun channel once raft has taken the
// request and is waiting for the contents. Until then, canceling ctx aborts the
// installation.
//
// install works around two problems of raft, each with an AppendEntries request
// that it makes up in the leader's name. Both requests assert only that the
// snapshot's last entry is in the leader's log.
//
//  1. Raft installs any snapshot, even one that is older than its state. Before
//     the installation, install therefore sends a request to find out whether
//     raft already has the snapshot's last entry.
//  2. If raft's log extended beyond the snapshot, raft keeps the old last index
//     after the installation. install therefore sends another request
//     afterwards, which makes the snapshot's last entry raft's last entry. The
//     store already knows that entry, and writes nothing.
//
// install holds the permit to submit requests to raft for the whole
// installation, so no other request can run between its steps. Raft may still
// time out and campaign with its old log, which is safe because that log is
// still stored (see raftstore.Store.DeleteRange). The Net sends no vote
// requests until the installation is done, so such a campaign cannot begin a
// newer term.
func (in *inbox) install(
	ctx context.Context,
	w raftRequest,
	cmd *raft.InstallSnapshotRequest,
	contents *snapshotReader,
	begun chan<- struct{},
) (got raft.RPCResponse, err error) {
	if err := in.acquire(ctx); err != nil {
		return got, err
	}
	defer in.release()
	has, err := in.appendOwn(ctx, w, &raft.AppendEntriesRequest{
		RPCHeader:    cmd.RPCHeader,
		Term:         cmd.Term,
		PrevLogEntry: cmd.LastLogIndex,
		PrevLogTerm:  cmd.LastLogTerm,
	})
	if err != nil {
		return got, err
	}
	has.Success = has.Success || has.Term == cmd.Term && in.compacted(cmd.LastLogIndex, cmd.LastLogTerm)
	switch {
	case has.Success || has.Term > cmd.Term:
		got.Error = in.flushed(ctx, cmd.LastLogIndex)
		got.Response = &raft.InstallSnapshotResponse{RPCHeader: has.RPCHeader, Term: has.Term, Success: has.Success}
		return got, nil
	case in.applied() >= cmd.LastLogIndex:
		got.Error = fmt.Errorf("the snapshot ends at entry %d, and %d are applied", cmd.LastLogIndex, in.applied())
		return got, nil
	}
	in.installing.Add(1)
	defer in.installing.Add(-1)
	w.install = contents
	if err := in.submit(ctx, w, raft.RPC{Command: cmd, Reader: contents}); err != nil {
		return got, err
	}
	close(begun)
	if got, err = in.await(); err != nil {
		return got, err
	}
	if r, ok := got.Response.(*raft.InstallSnapshotResponse); !ok || got.Error != nil || !r.Success {
		return got, nil
	}
	last := []*raft.Log{{Index: cmd.LastLogIndex, Term: cmd.LastLogTerm, Type: raft.LogNoop}}
	for term := cmd.Term; ; {
		a := &raft.AppendEntriesRequest{RPCHeader: cmd.RPCHeader, Term: term, Entries: last}
		r, err := in.appendOwn(in.ctx, w, a)
		if err != nil || r.Term <= term {
			return got, err
		}
		// An earlier election has raised raft's term. Retry in that term,
		// because the entry is valid in any term.
		term = r.Term
	}
}

// appendOwn submits an AppendEntries request that the Net has created itself,
// and returns raft's response. The caller must hold the permit.
func (in *inbox) appendOwn(
	ctx context.Context, w raftRequest, a *raft.AppendEntriesRequest,
) (*raft.AppendEntriesResponse, error) {
	if err := in.submit(ctx, w, raft.RPC{Command: a}); err != nil {
		return nil, err
	}
	got, err := in.await()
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

// outdatedTimeout is how long an incoming snapshot may stall once a term newer
// than its sender's has been seen. It is short because raft handles no other
// request while it reads a snapshot, and the other members now need it to
// respond.
const outdatedTimeout = time.Second

// observeTerm is called with the term of an incoming request. If a snapshot is
// being received from the leader of an older term, it shortens that snapshot's
// read timeout to outdatedTimeout.
func (in *inbox) observeTerm(term uint64) {
	in.mu.Lock()
	c, newer := in.current.install, term > in.current.term
	in.mu.Unlock()
	if c != nil && newer && !c.outdated.Swap(true) {
		c.cn.conn.SetReadDeadline(time.Now().Add(outdatedTimeout))
	}
}

// Installing reports whether raft is receiving or restoring a snapshot. During
// that time, this member neither requests votes nor handles vote requests.
func (n *Net) Installing() bool { return n.inbox.installing.Load() > 0 }
