// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// transport is how raft reaches the others. It adjusts what raft sends.
type transport struct {
	raftnet.RaftTransport
	node   *node
	health *health
	stats  *Counters
	slots  chan struct{} // holds a token for each snapshot that has a slot
}

func newTransport(n *node, net *raftnet.Net, h *health, stats *Counters) *transport {
	return &transport{
		RaftTransport: *net.Raft(), node: n, health: h, stats: stats, slots: make(chan struct{}, maxSnapshotSends),
	}
}

var _ raft.WithPreVote = (*transport)(nil) // without this interface, raft would silently skip pre-votes

// AppendEntries sends entries to a member. It may send more or fewer than raft
// has asked for. It then changes args.Entries, from which raft reads what was
// sent.
func (t *transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	heartbeat := args.PrevLogEntry == 0 && len(args.Entries) == 0
	if heartbeat {
		t.AwaitHeartbeat(id)
	}
	// A deposed leader's raft goes on sending for as long as it waits for the
	// disk. Its requests are dropped, because a member that hears a leader
	// votes for no one else.
	if !t.node.leadsIn(args.Term) {
		return errNotLeader
	}
	if heartbeat {
		return t.RaftTransport.AppendEntries(id, addr, args, resp)
	}
	t.batchDuringJoins(string(id), args)
	t.addEntries(string(id), args)
	t.withholdConfig(string(id), args)
	began := time.Now()
	err := t.RaftTransport.AppendEntries(id, addr, args, resp)
	for failures := 0; t.repeats(string(id), args, &failures, err); {
		entries, _ := t.appendLimits(string(id)) // a link that keeps breaking may never carry more
		args.Entries = args.Entries[:min(len(args.Entries), entries)]
		err = t.RaftTransport.AppendEntries(id, addr, args, resp)
	}
	t.noteProgress(string(id), args, began, err, resp.Success)
	return err
}

// quickRepeats is how often a request with the end of the log is repeated, which takes
// about a commitTimeout. Without new entries, raft would wait that long for its next attempt.
const quickRepeats = 8

// repeats reports whether to send a failed request again. There is no limit if its
// connection broke, or its receiver's disk is stalled. Raft would back off further after
// each such failure, and so leave that member idle for up to 10 s once the fault is over.
func (t *transport) repeats(id string, args *raft.AppendEntriesRequest, failures *int, err error) bool {
	switch {
	case err == nil || !t.node.leads(id, args.Term):
		return false
	case errors.Is(err, os.ErrDeadlineExceeded):
		if stats, err := t.health.probe(t.node.life.ctx, id); err == nil && stats.stalled {
			return true
		}
	case t.health.peers.broke(id, err):
		return wait.Sleep(t.node.life.ctx, retryEvery)
	}
	*failures++
	newest := args.PrevLogEntry+uint64(len(args.Entries)) >= t.node.raft.LastIndex()
	return newest && *failures <= quickRepeats && wait.Sleep(t.node.life.ctx, wait.Backoff(*failures)) &&
		t.node.leads(id, args.Term)
}

// joinBatchDelay is how long the leader collects entries for an observer while
// many instances are joining.
const joinBatchDelay = 100 * time.Millisecond

// batchDuringJoins delays entries for an observer that is up to date, while many
// instances are joining. Raft adds one member at a time, and each takes several
// entries. Sent one by one, n joins would cost the leader a multiple of n² requests.
func (t *transport) batchDuringJoins(id string, args *raft.AppendEntriesRequest) {
	n, l := t.node, t.node.leadership.Load()
	if l == nil || !l.joins.long() || len(args.Entries) == 0 {
		return
	}
	if n.isVoter(id) || args.PrevLogEntry+maxLag < n.raft.LastIndex() || !wait.Sleep(l.ctx, joinBatchDelay) {
		return
	}
	// In a later term the commit index may be another leader's.
	if commit := n.raft.CommitIndex(); n.store.Term() == args.Term {
		args.LeaderCommitIndex = commit
	}
}

// addEntries makes a request carry the whole of a round, once that has begun,
// and nothing of the next. A round is a group of entries that the leader
// commits together: see raftstore.Rounds. It also fills up the request of a
// member that is far behind: that lacks thousands of entries, and most of them
// are small.
func (t *transport) addEntries(id string, args *raft.AppendEntriesRequest) {
	if len(args.Entries) == 0 {
		return
	}
	released := t.node.store.Rounds.Await(args.PrevLogEntry + 1)
	args.Entries = args.Entries[:min(uint64(len(args.Entries)), released-args.PrevLogEntry)]
	next := args.PrevLogEntry + uint64(len(args.Entries)) + 1
	last, _ := t.node.store.LastIndex() // raft updates its own last index only after a round has begun
	last = min(last, released)
	if next > last {
		return
	}
	entries, bytes := t.appendLimits(id)
	carried := t.linkCarries(id)
	for size := 0; next <= last && size < bytes; next++ {
		if n := len(args.Entries); n >= entries && (n >= oldMaxEntries || size >= carried) {
			return
		}
		l := new(raft.Log)
		// In a newer term the entry may be another leader's.
		if t.node.store.GetLog(next, l) != nil || t.node.store.Term() != args.Term {
			return
		}
		size += len(l.Data)
		args.Entries = append(args.Entries, l)
	}
}

const (
	// maxAppendSmall is how many small entries a member with a fast disk gets at once, on any link.
	maxAppendSmall = 8 * maxAppendEntries

	// bulkWrite is the duration of a write from which a disk may not keep up
	// with only maxAppendSmall entries in each.
	bulkWrite = 20 * time.Millisecond
)

// appendLimits returns how much a request to a member may carry on any link. A slow disk
// pays for each write and not for each byte, so it gets its whole backlog.
// Other members get less, because their backlog may be due to a low-bandwidth link.
func (t *transport) appendLimits(id string) (entries, bytes int) {
	stats := t.health.roster.get(id).lastAnswer()
	if stats.write < bulkWrite {
		return maxAppendSmall, 1 << 20
	}
	return int(cmp.Or(min(stats.maxEntries, raftnet.MaxEntries), oldMaxEntries)), raftnet.AppendTarget
}

// linkCarries returns up to how many bytes a request may have more entries than appendLimits says.
// A distant member needs that, because it gets one request for each round trip. It is what a few
// round trips carry at the pace of the last request, so it stays small on a low-bandwidth link.
func (t *transport) linkCarries(id string) int {
	net := t.health.peers.net
	bytes, took := net.LastAppend(id)
	within := min(4*net.RoundTrip(id), 4*took, slowAppend)
	return int(int64(bytes) * int64(within) / int64(max(took, 1)))
}

// withholdConfig keeps an uncommitted configuration from members that have no
// vote in it. A voter that had the entry of its own demotion would neither
// campaign nor vote for a shorter log. If the leader died then, the others might
// still need that vote (D45). No commit waits for these members.
func (t *transport) withholdConfig(id string, args *raft.AppendEntriesRequest) {
	n := t.node
	uncommitted := func(l *raft.Log) bool { return l.Type == raft.LogConfiguration && l.Index > n.raft.CommitIndex() }
	i := slices.IndexFunc(args.Entries, uncommitted)
	if i < 0 || t.votesAfter(id, args.Entries[i]) {
		return
	}
	if i == 0 { // nothing is left to send, and without a wait raft would call again at once
		ctx, cancel := context.WithTimeout(n.life.ctx, retryEvery)
		defer cancel()
		n.await(ctx, func(*state.State) bool { return !uncommitted(args.Entries[0]) })
	}
	i = slices.IndexFunc(args.Entries, uncommitted)
	if i >= 0 {
		args.Entries = args.Entries[:i]
	}
}

// votesAfter reports whether a member votes in the newest configuration, which is that of
// entry or a later one. Raft sends the last entry of its log before it adopts its configuration.
func (t *transport) votesAfter(id string, entry *raft.Log) bool {
	adopted := entry.Index < t.node.raft.LastIndex() // read first, or isVoter could be older
	return t.node.isVoter(id) && (adopted || slices.Contains(Servers(entry), state.Server{ID: id, Voter: true}))
}
