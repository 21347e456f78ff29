// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/internal/wait"
)

// A RaftTransport is a Net as raft sees it. It does not pipeline: with one
// AppendEntries under way per member, replication cannot wedge. Heartbeats do
// not take raft's fast path, where they would race with its main loop.
//
// Raft cannot close it. It belongs to the Net, which outlives a raft that is
// shut down.
type RaftTransport struct {
	net *Net
}

var (
	_ raft.Transport   = (*RaftTransport)(nil)
	_ raft.WithPreVote = (*RaftTransport)(nil)
)

// Raft returns the transport for raft.NewRaft.
func (n *Net) Raft() *RaftTransport {
	return &RaftTransport{n}
}

// Consumer is where raft takes requests from.
func (t *RaftTransport) Consumer() <-chan raft.RPC {
	return t.net.inbox.consumer
}

// LocalAddr is this member's id. In the configuration, a member's address is
// its storage id if that is known, so that raft can tell two owners of one id
// apart.
func (t *RaftTransport) LocalAddr() raft.ServerAddress {
	return raft.ServerAddress(t.net.cfg.Local().ID)
}

// EncodePeer returns the member's id.
func (t *RaftTransport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte {
	return []byte(id)
}

// DecodePeer returns the member's id.
func (t *RaftTransport) DecodePeer(b []byte) raft.ServerAddress {
	return raft.ServerAddress(b)
}

// SetHeartbeatHandler does nothing.
func (t *RaftTransport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntriesPipeline tells raft that pipelining is not supported.
func (t *RaftTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends a request. Of many or large entries it sends the first
// few and cuts args down to these, so that raft, which looks at args again
// when the answer is there, goes on with the rest. It names no commit index
// beyond these entries: see commitIndexFor.
//
// After a failure it returns only once the member is reachable: see awaitReachable. A
// heartbeat, which raft sends from a goroutine of its own, does not wait.
func (t *RaftTransport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	p := t.net.peer(string(id))
	heartbeat := isHeartbeat(args)
	if !heartbeat && p.progress.canSkip(args, t.net.cfg.HeartbeatEvery) {
		resp.Term, resp.Success = args.Term, true
		return nil
	}
	err := t.net.appendEntries(p, addr, args, resp)
	if n := len(args.Entries); err == nil && resp.Success && n > 0 && t.net.cfg.Stored != nil {
		return t.net.cfg.Stored(id, args.Term, args.Entries[n-1].Index)
	}
	if err != nil && !heartbeat {
		t.net.awaitReachable(p, args.Term)
	}
	return err
}

// AwaitHeartbeat returns when the next heartbeat to a member is due. Raft would send
// up to ten in each of its timeouts.
func (t *RaftTransport) AwaitHeartbeat(id raft.ServerID) {
	wait.Sleep(t.net.ctx, t.net.peer(string(id)).progress.untilHeartbeat(t.net.cfg.HeartbeatEvery))
}

// RequestVote sends a request.
func (t *RaftTransport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.net.callRaft(id, addr, kindRequestVote, args.RPCHeader, args, resp)
}

// RequestPreVote sends a request.
func (t *RaftTransport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	err := t.net.callRaft(id, addr, kindRequestPreVote, args.RPCHeader, args, resp)
	if err != nil && strings.Contains(err.Error(), "unexpected command") {
		// Raft reads this text as a peer without pre-vote, and counts a granted
		// vote.
		return errors.New("raftnet: no pre-vote")
	}
	return err
}

// TimeoutNow sends a request.
func (t *RaftTransport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.net.callRaft(id, addr, kindTimeoutNow, args.RPCHeader, args, resp)
}

// Campaign tells another member to take over from this one. It needs neither this
// member's raft nor its disk.
func (n *Net) Campaign(ctx context.Context, id string, addr raft.ServerAddress, timeout time.Duration) error {
	args := &raft.TimeoutNowRequest{RPCHeader: localHeader}
	return n.sendRaft(ctx, timeout, id, addr, kindTimeoutNow, args, new(raft.TimeoutNowResponse))
}

// InstallSnapshot sends a snapshot on a connection of its own. It fails as
// AppendEntries does.
func (t *RaftTransport) InstallSnapshot(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	if err := t.net.sendSnapshot(string(id), args, resp, data); err != nil {
		t.net.awaitReachable(t.net.peer(string(id)), args.Term)
		return fmt.Errorf("raftnet: send snapshot to %q: %w", id, err)
	}
	return nil
}

// shortTimeout is the timeout of requests whose late response is useless.
func (n *Net) shortTimeout() time.Duration {
	return n.cfg.CallTimeout / 4
}

// callRaft sends a vote, pre-vote or TimeoutNow request.
func (n *Net) callRaft(
	id raft.ServerID, addr raft.ServerAddress, kind byte, header raft.RPCHeader, args, resp any,
) error {
	if kind != kindTimeoutNow && n.cfg.Stalled() {
		return ErrStalled
	}
	if kind != kindTimeoutNow && n.Installing() {
		return errInstalling
	}
	if err := n.checkSender(header); err != nil {
		return err
	}
	return n.sendRaft(context.Background(), n.shortTimeout(), string(id), addr, kind, args, resp)
}

func (n *Net) sendRaft(
	ctx context.Context, timeout time.Duration, id string, addr raft.ServerAddress, kind byte, args, resp any,
) error {
	req, err := appendRequest(nil, args)
	if err != nil {
		return err
	}
	p := n.peer(id)
	b, from, err := n.do(ctx, &p.raft, nil, timeout, kind, req, maxRaftResponse)
	if err == nil {
		err = p.checkStorage(addr, from)
	}
	if err != nil {
		return fmt.Errorf("raftnet: ask %q: %w", id, err)
	}
	return decodeResponse(b, id, resp)
}

// checkSender checks that raft's header names this member, because the receiver
// takes the sender from the handshake instead.
func (n *Net) checkSender(header raft.RPCHeader) error {
	if id := n.cfg.Local().ID; string(header.ID) != id || string(header.Addr) != id {
		return fmt.Errorf("raftnet: %q at %q cannot speak for %q", header.ID, header.Addr, id)
	}
	return nil
}

func (n *Net) appendEntries(
	p *peer, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	response, err := n.startAppend(p, addr, args, false)
	if err == nil {
		err = response(resp)
	}
	return err
}

// appendBuffers are for encoding AppendEntries, which may have megabytes.
var appendBuffers = sync.Pool{New: func() any { return new([]byte) }}

// startAppend prepares an AppendEntries, and returns a function that waits for
// its response. With atOnce, the request is written now if a connection is idle.
// Otherwise that function writes it.
func (n *Net) startAppend(
	p *peer, addr raft.ServerAddress, args *raft.AppendEntriesRequest, atOnce bool,
) (response func(*raft.AppendEntriesResponse) error, err error) {
	if n.cfg.Stalled() {
		return nil, ErrStalled
	}
	if err := n.checkSender(args.RPCHeader); err != nil {
		return nil, err
	}
	buffer := appendBuffers.Get().(*[]byte)
	req, count, err := appendAppendEntries((*buffer)[:0], args, AppendTarget)
	if err != nil {
		return nil, err
	}
	args.Entries, args.LeaderCommitIndex = args.Entries[:count], commitIndexFor(args, count)
	for {
		was := n.sentTerm.Load()
		if was >= args.Term || n.sentTerm.CompareAndSwap(was, args.Term) {
			break
		}
	}

	timeout := n.shortTimeout()
	if count > 0 {
		timeout = p.progress.appendTimeout(n.cfg.CallTimeout, len(req))
	}
	had, began := p.progress.recordSend(args), time.Now()
	var s *connection
	if atOnce {
		s = p.raft.send(kindAppendEntries, req)
	}
	return func(resp *raft.AppendEntriesResponse) error {
		b, from, err := n.do(context.Background(), &p.raft, s, timeout, kindAppendEntries, req, maxRaftResponse)
		if count > 0 {
			p.progress.recordAppend(len(req), time.Since(began))
			n.recordTransfer(p, err)
		}
		*buffer = req
		appendBuffers.Put(buffer)
		if err == nil {
			err = p.checkStorage(addr, from)
		}
		if err == nil {
			err = decodeResponse(b, p.id, resp)
		}
		if err == nil && !resp.Success && resp.LastLog < had.upTo && from.Storage == had.storage &&
			p.progress.forget(had) {
			n.cfg.Regressed(p.id, from.Incarnation)
		}
		if err == nil && resp.Success {
			p.progress.recordTrip(args, time.Since(began))
		}
		if p.progress.recordResult(args, err == nil && resp.Success, from) {
			n.sendNotice(p)
		}
		if err != nil {
			return fmt.Errorf("raftnet: append to %q: %w", p.id, err)
		}
		return nil
	}, nil
}

const (
	// redialEvery is how often a member that cannot be reached is dialled for the
	// sake of replication.
	redialEvery = 100 * time.Millisecond

	// redialAfterRejection is the same after a failed handshake, which costs more. It
	// may be with a stranger that has the member's old address.
	redialAfterRejection = time.Second
)

// awaitReachable returns once a member is reachable, or is no longer led by this
// member in term. Raft doubles its backoff after each failure, up to 10 s. Turning
// an outage into a single failure lets replication resume at once.
func (n *Net) awaitReachable(p *peer, term uint64) {
	for n.cfg.Leads(p.id, term) {
		next := time.Now().Add(redialEvery)
		cn, err := p.raft.get(n.ctx, redialEvery, false)
		if err == nil {
			p.raft.put(cn)
		}
		if isRejection(err) {
			next = time.Now().Add(redialAfterRejection)
		}
		if err == nil || errors.Is(err, ErrNoTransport) || !wait.Sleep(n.ctx, time.Until(next)) {
			return
		}
	}
}

// sendSnapshot is the leader's side of serveSnapshot.
func (n *Net) sendSnapshot(
	id string, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if n.cfg.Stalled() {
		return ErrStalled
	}
	if err := n.checkSender(args.RPCHeader); err != nil {
		return err
	}
	req, err := appendRequest(nil, args)
	if err != nil {
		return err
	}
	s, _, err := n.open(n.ctx, classRaft, id, target{})
	if err != nil {
		return err
	}
	defer n.drop(s)
	socket.AllowPauses(s.conn) // the follower's disk may stall

	// Raft may be busy before it takes the request.
	s.setDeadline(stallTimeout)
	if err := s.writeFrame(stallTimeout, kindInstallSnapshot, req); err != nil {
		return n.preferCause(n.ctx, err)
	}
	status, b, err := s.readResponse(0, maxRaftResponse)
	if err == nil && status == statusOngoing {
		b, err = n.sendContents(s, data, args.Size)
		n.recordTransfer(n.peer(id), err)
	}
	if err != nil {
		return n.preferCause(n.ctx, err)
	}
	return decodeResponse(b, id, resp)
}

// sendContents sends exactly size bytes of data, and returns the response. It
// waits as long as the follower reports progress, because a slow disk may need
// long to drain the network buffers. A member of an older release reports
// nothing until it has received everything.
func (n *Net) sendContents(cn *connection, data io.Reader, size int64) ([]byte, error) {
	type response struct {
		body []byte
		err  error
	}
	answered := make(chan response, 1)
	cn.conn.SetReadDeadline(time.Time{})
	started := n.spawn(func() { // ends with the connection
		for {
			status, b, err := cn.readResponse(0, maxRaftResponse)
			if err != nil || status != statusOngoing {
				answered <- response{b, err}
				return
			}
			cn.setDeadline(stallTimeout)
		}
	})
	if !started {
		return nil, ErrClosed
	}
	buf := make([]byte, 128<<10)
	k, err := io.CopyBuffer(&contentsWriter{n, cn}, io.LimitReader(data, size), buf)
	if err == nil && k < size {
		err = fmt.Errorf("snapshot ends after %d of %d bytes: %w", k, size, io.ErrUnexpectedEOF)
	}
	if err != nil {
		return nil, err
	}
	cn.conn.SetReadDeadline(time.Now().Add(stallTimeout))
	a := <-answered
	return a.body, a.err
}

// contentsWriter writes a snapshot, and fails if the connection or the local disk
// stalls.
type contentsWriter struct {
	n  *Net
	cn *connection
}

func (w *contentsWriter) Write(p []byte) (int, error) {
	if w.n.cfg.Stalled() {
		return 0, ErrStalled
	}
	w.cn.conn.SetWriteDeadline(time.Now().Add(stallTimeout))
	return w.cn.conn.Write(p)
}

// Matched returns the last index that a member has acknowledged in the term of
// the newest AppendEntries that this member has sent, or zero.
func (n *Net) Matched(id string) uint64 {
	n.mu.Lock()
	p := n.peers[id]
	n.mu.Unlock()
	if p == nil {
		return 0
	}
	return p.progress.matchedIn(n.sentTerm.Load())
}

// Heard returns when a member has last accepted an AppendEntries of this one, or
// zero. A heartbeat counts too.
func (n *Net) Heard(id string) time.Time {
	n.mu.Lock()
	p := n.peers[id]
	n.mu.Unlock()
	if p == nil {
		return time.Time{}
	}
	p.progress.mu.Lock()
	defer p.progress.mu.Unlock()
	return p.progress.lastSuccess
}

// Notify sends a commit notice, so that a follower need not wait for raft's
// next request. A notice is an AppendEntries without entries whose previous
// entry is the committed one. The leader of term, leaderID, calls it once per
// follower and commit; index must be committed and of indexTerm.
//
// The notice is sent before Notify returns if the follower has acknowledged
// index or the entries are in flight. Otherwise it waits for that, since other
// followers may have formed the quorum. It is dropped if an AppendEntries
// carries the commit index anyway. Per follower, at most one notice is in
// flight and the newest waits. Notify waits for no response. If the notice is
// lost, or the follower restarts, it is sent again once another request succeeds.
func (n *Net) Notify(id string, term, index, indexTerm uint64, leaderID string) {
	if leaderID != n.cfg.Local().ID {
		return
	}
	p := n.peer(id)
	if p.progress.queueNotice(&raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax,
			ID:              []byte(leaderID),
			Addr:            []byte(leaderID),
		},
		Term:              term,
		PrevLogEntry:      index,
		PrevLogTerm:       indexTerm,
		LeaderCommitIndex: index,
	}) {
		n.sendNotice(p)
	}
}

// sendNotice sends the notice that waits, and the next one when that is answered.
func (n *Net) sendNotice(p *peer) {
	args, early := p.progress.nextNotice()
	if args == nil {
		return
	}
	response, err := n.startAppend(p, raft.ServerAddress(p.id), args, true)
	if err != nil {
		p.progress.dropNotice()
		return
	}
	n.spawn(func() {
		var resp raft.AppendEntriesResponse
		if response(&resp) != nil {
			p.progress.dropNotice()
			return
		}
		if early && !resp.Success {
			p.progress.requeueNotice(args)
		}
		n.sendNotice(p)
	})
}
