// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/platform/load"
)

// inflightTimeout is how long an unanswered AppendEntries counts as being on
// its way to the follower. During that time, the leader assumes that the
// request will soon arrive, and sends or skips commit notices accordingly (see
// Net.Notify). An older request might be stuck, so the leader no longer relies
// on it.
const inflightTimeout = 50 * time.Millisecond

// progress is the leader's record of what it has sent to one follower, and what
// the follower has acknowledged. It is used to skip redundant requests, and to
// decide when to send commit notices, which tell the follower that entries have
// been committed (see Net.Notify).
type progress struct {
	load *load.Meter

	mu sync.Mutex

	term          uint64 // the leader's term, to which the indexes below belong
	matched       uint64 // the last index that the follower has acknowledged
	inflight      uint64 // the index of the last entry in flight
	inflightTerm  uint64 // the term of the entry at inflight
	inflightSince time.Time
	knownCommit   uint64 // the commit index that the follower has received
	incarnation   uint64 // the follower's incarnation; a restart makes it forget its commit index

	nextBeat    time.Time     // see untilHeartbeat
	lastSuccess time.Time     // when the follower last accepted a request
	roundTrip   time.Duration // see RoundTrip
	lastBytes   int           // see LastAppend
	lastTook    time.Duration

	sentCommit   uint64 // the commit index of a request that is in flight
	sentCommitAt time.Time

	newest        *raft.AppendEntriesRequest // the latest commit notice, kept in case it is lost
	next          *raft.AppendEntriesRequest // the commit notice that is waiting to be sent
	partialNotice uint64                     // the index of the last partial notice; see dueLocked
	overtakes     int                        // how many notices arrived before the entries in flight
	active        bool                       // a goroutine is sending notices

	acked ackedCommit
}

// ackedCommit is the highest committed index that a follower has acknowledged
// from a particular data directory. Committed entries survive changes of term
// and leader, so if the same directory later has a shorter log, it has lost
// data.
type ackedCommit struct {
	storage string
	upTo    uint64
}

// inTermLocked returns false if the given term is older than p.term, and true
// otherwise. If the given term is newer, it also advances p.term, and clears
// the progress that was recorded in the old term.
func (p *progress) inTermLocked(term uint64) bool {
	if term > p.term {
		p.term, p.matched, p.inflight, p.knownCommit, p.sentCommit, p.partialNotice = term, 0, 0, 0, 0, 0
	}
	return term == p.term
}

// recordSend records that a request is being sent, and returns what the
// follower had acknowledged up to now. To detect lost data, the response must
// be compared with this value and not with p.acked, because the response to a
// later request may arrive first and raise p.acked.
func (p *progress) recordSend(args *raft.AppendEntriesRequest) ackedCommit {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inTermLocked(args.Term) {
		now := time.Now()
		if args.LeaderCommitIndex > p.sentCommit {
			p.sentCommit, p.sentCommitAt = args.LeaderCommitIndex, now
		}
		if n := len(args.Entries); n > 0 {
			p.inflight, p.inflightTerm = args.PrevLogEntry+uint64(n), args.Entries[n-1].Term
			p.inflightSince, p.overtakes = now, 0
		}
	}
	return p.acked
}

// slowestByte is the time per byte on the slowest link that appendTimeout
// allows for.
const slowestByte = time.Millisecond

// appendTimeout returns the timeout for a request with entries. On a
// low-bandwidth link, a fixed timeout could expire on every attempt, and raft
// would resend the request forever. The sender cannot watch the request's
// progress instead, because the network's buffers hide it.
//
// The result is therefore twice the duration of the previous request, capped at
// the time that this request would take on the slowest supported link (see
// slowestByte). It is never less than the usual timeout.
func (p *progress) appendTimeout(usual time.Duration, bytes int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(usual, min(2*p.lastTook, time.Duration(bytes)*slowestByte))
}

func (p *progress) recordAppend(bytes int, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastBytes, p.lastTook = bytes, took
}

// LastAppend returns the size of the last request with entries that was sent to
// a member, and how long that request took to succeed or fail.
func (n *Net) LastAppend(id string) (bytes int, took time.Duration) {
	p := &n.peer(id).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastBytes, p.lastTook
}

// forget discards the record of an acknowledgement whose entries the follower
// has lost. It returns false if this loss has already been noticed.
func (p *progress) forget(broken ackedCommit) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.acked.storage != broken.storage || p.acked.upTo < broken.upTo {
		return false
	}
	p.acked = ackedCommit{}
	return true
}

// recordResult records the outcome of an AppendEntries request. It returns true
// if a commit notice is now due, and the caller must start sending it.
func (p *progress) recordResult(args *raft.AppendEntriesRequest, success bool, from Identity) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inTermLocked(args.Term) {
		return false
	}
	if args.LeaderCommitIndex == p.sentCommit {
		p.sentCommit = 0
	}
	if success {
		if p.incarnation != from.Incarnation {
			p.incarnation, p.knownCommit = from.Incarnation, 0
		}
		p.next = p.newest // queue the latest commit notice again; dueLocked drops it if the follower has it
		p.lastSuccess = time.Now()
		p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
		p.knownCommit = max(p.knownCommit, min(args.LeaderCommitIndex, p.matched))
		if p.acked.storage != from.Storage {
			p.acked = ackedCommit{storage: from.Storage}
		}
		p.acked.upTo = max(p.acked.upTo, args.LeaderCommitIndex)
		// The branch below resets the count of entries in flight when a request
		// with entries has failed. A failed commit notice must not reset it.
		// The follower may have rejected the notice only because it overtook
		// entries that are still on their way.
	} else if len(args.Entries) > 0 {
		p.inflight = 0
	}
	return p.startLocked()
}

// recordTrip updates the round-trip time from a request that the follower has
// accepted. Any request can lower the estimate, but only a heartbeat can raise
// it, because other requests also wait for the follower's disk.
func (p *progress) recordTrip(args *raft.AppendEntriesRequest, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isHeartbeat(args) || took < p.roundTrip {
		p.roundTrip = took
	}
}

// RoundTrip returns the latest round-trip time of a heartbeat to a member, or
// zero if there is none. [Net.Heard] tells how recent the measurement is.
func (n *Net) RoundTrip(id string) time.Duration {
	p := &n.peer(id).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.roundTrip
}

// untilHeartbeat returns how long to delay a heartbeat, so that one heartbeat
// is sent per interval. The intervals are aligned to the wall clock, so the
// heartbeats to all followers are sent together, and the leader wakes up only
// once for them.
func (p *progress) untilHeartbeat(every time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	left := min(max(p.nextBeat.Sub(now), 0), every) // clamped, because the wall clock may have jumped
	p.nextBeat = now.Add(left).Truncate(every).Add(every)
	return left
}

// canSkip reports whether an AppendEntries request is redundant, because it
// contains nothing new for the follower, and the follower has accepted a
// request within the last interval.
func (p *progress) canSkip(args *raft.AppendEntriesRequest, interval time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(args.Entries) == 0 && time.Since(p.lastSuccess) < p.load.Stretch(interval) && p.term == args.Term &&
		p.matched >= args.PrevLogEntry && max(p.knownCommit, p.sentCommit) >= args.LeaderCommitIndex
}

func (p *progress) matchedIn(term uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term != term {
		return 0
	}
	return p.matched
}

// queueNotice queues a commit notice, replacing any older notice that is still
// waiting. It returns true if the caller must start sending notices.
func (p *progress) queueNotice(args *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next != nil &&
		(p.next.Term > args.Term || p.next.Term == args.Term && p.next.PrevLogEntry >= args.PrevLogEntry) {
		return false
	}
	p.next, p.newest = args, args
	return p.startLocked()
}

// startLocked reports whether a commit notice is due and no goroutine is
// sending notices. If it returns true, the caller must start sending them.
func (p *progress) startLocked() bool {
	if p.active || p.dueLocked() == nil {
		return false
	}
	p.active = true
	return true
}

// dueLocked returns the commit notice to send now, or nil if there is none.
//
// A queued commit notice is due once the entries that it covers are in flight,
// or have been acknowledged by the follower. If only some of the entries are in
// flight, dueLocked returns a partial notice that covers just those entries. It
// does not wait for the remaining entries, because they will not be sent until
// the follower has the earlier ones on disk.
//
// dueLocked drops the queued notice if it belongs to an old term, or if the
// follower already has its commit index or is about to receive it.
func (p *progress) dueLocked() *raft.AppendEntriesRequest {
	if p.next == nil || p.next.Term > p.term {
		return nil
	}
	index, timeout := p.next.PrevLogEntry, p.load.Stretch(inflightTimeout)
	soon := p.sentCommit >= index && time.Since(p.sentCommitAt) < timeout
	if p.next.Term < p.term || p.knownCommit >= index || soon {
		p.next = nil
		return nil
	}
	switch underWay := p.inflight > p.matched && time.Since(p.inflightSince) < timeout; {
	case p.matched >= index || underWay && p.inflight >= index:
		return p.next
	case underWay && p.inflight > p.partialNotice:
		part := *p.next
		part.PrevLogEntry, part.PrevLogTerm, part.LeaderCommitIndex = p.inflight, p.inflightTerm, p.inflight
		return &part
	}
	return nil
}

// nextNotice returns the next commit notice to send to the follower. If it
// returns nil, the caller must stop sending notices. The second result is true
// if the notice covers entries that the follower has not acknowledged yet.
func (p *progress) nextNotice() (args *raft.AppendEntriesRequest, early bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	args = p.dueLocked()
	switch args {
	case nil:
		p.active = false
		return nil, false
	case p.next:
		p.next = nil
	default:
		p.partialNotice = args.PrevLogEntry
	}
	return args, p.matched < args.PrevLogEntry
}

// maxOvertakes limits how often the leader sends a commit notice in vain. The
// leader may send a notice while the entries that it covers are still in
// flight. If the notice arrives first, the follower rejects it. After
// maxOvertakes such rejections, the leader assumes that the entries are
// delayed, and sends the next notice only once the follower has acknowledged
// them.
const maxOvertakes = 3

// requeueNotice queues a commit notice again after the follower has rejected it
// because it arrived before its entries.
func (p *progress) requeueNotice(args *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.overtakes++
	if p.overtakes == maxOvertakes {
		p.inflight = 0
	}
	p.partialNotice = 0
	if p.next == nil {
		p.next = args
	}
}

// dropNotice stops sending commit notices after one has failed, because the
// next notice would fail too. Sending resumes when another request to the
// follower succeeds.
func (p *progress) dropNotice() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next, p.partialNotice = nil, 0
	p.active = false
}
