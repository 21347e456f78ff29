// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/load"
)

// inflightTimeout is how long an AppendEntries in flight is expected to arrive
// soon. After that it may be stuck, and commit notices no longer rely on it.
const inflightTimeout = 50 * time.Millisecond

// progress is the leader's record of what one follower was sent and has
// acknowledged.
type progress struct {
	load *load.Meter

	mu sync.Mutex

	term          uint64 // the term of the indexes below
	matched       uint64 // last index acknowledged
	inflight      uint64 // last index in flight
	inflightTerm  uint64 // term of that entry
	inflightSince time.Time
	knownCommit   uint64 // commit index that the follower has seen
	incarnation   uint64 // of the follower; a restart makes it forget its commit index

	nextBeat    time.Time     // see untilHeartbeat
	lastSuccess time.Time     // when it last accepted a request
	roundTrip   time.Duration // see RoundTrip
	lastBytes   int           // see LastAppend
	lastTook    time.Duration

	sentCommit   uint64 // commit index in flight
	sentCommitAt time.Time

	newest        *raft.AppendEntriesRequest // the last commit notice, in case it is lost
	next          *raft.AppendEntriesRequest // commit notice waiting to be sent
	partialNotice uint64                     // index up to which a partial notice was sent
	overtakes     int                        // notices that overtook the entries in flight
	active        bool                       // a goroutine sends notices

	acked ackedCommit
}

// ackedCommit is the highest committed index that a data directory has acknowledged.
// It holds across terms and leaders, so a shorter log later means lost data.
type ackedCommit struct {
	storage string
	upTo    uint64
}

// inTermLocked resets the record if term is newer. It reports false if term is
// older.
func (p *progress) inTermLocked(term uint64) bool {
	if term > p.term {
		p.term, p.matched, p.inflight, p.knownCommit, p.sentCommit, p.partialNotice = term, 0, 0, 0, 0, 0
	}
	return term == p.term
}

// recordSend records a request, and returns what the follower had acknowledged
// before it. The response must be compared with that, because the response to a
// later request may arrive first.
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

// slowestByte is what a byte takes on the slowest link that a request waits for.
const slowestByte = time.Millisecond

// appendTimeout returns how long a request with entries may take. The network's buffers
// hide its progress, so a fixed timeout would have it sent again for ever on a low-bandwidth link.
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

// LastAppend returns the size of the last request with entries to a member, and how long
// that has taken, or has waited in vain.
func (n *Net) LastAppend(id string) (bytes int, took time.Duration) {
	p := &n.peer(id).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastBytes, p.lastTook
}

// forget drops an acknowledgement that the follower has lost. It reports false
// if that loss was already noticed.
func (p *progress) forget(broken ackedCommit) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.acked.storage != broken.storage || p.acked.upTo < broken.upTo {
		return false
	}
	p.acked = ackedCommit{}
	return true
}

// recordResult records the outcome. It reports true if the caller has to start the
// goroutine that sends notices.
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
		p.next = p.newest // repeat the last commit notice; dueLocked drops it if the follower has it
		p.lastSuccess = time.Now()
		p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
		p.knownCommit = max(p.knownCommit, min(args.LeaderCommitIndex, p.matched))
		if p.acked.storage != from.Storage {
			p.acked = ackedCommit{storage: from.Storage}
		}
		p.acked.upTo = max(p.acked.upTo, args.LeaderCommitIndex)
		// A notice that overtook the entries says nothing about them.
	} else if len(args.Entries) > 0 {
		p.inflight = 0
	}
	return p.startLocked()
}

// recordTrip records how long an accepted request took. Only a heartbeat shows that
// the link has become slower, because other requests also wait for a disk.
func (p *progress) recordTrip(args *raft.AppendEntriesRequest, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isHeartbeat(args) || took < p.roundTrip {
		p.roundTrip = took
	}
}

// RoundTrip returns how long a member has last needed to accept a heartbeat of this
// one, or zero. Heard says how old that is.
func (n *Net) RoundTrip(id string) time.Duration {
	p := &n.peer(id).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.roundTrip
}

// untilHeartbeat returns how long a heartbeat waits, so that one goes out in each
// interval. Those to all members then go out together, and wake the leader once.
func (p *progress) untilHeartbeat(every time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	left := min(max(p.nextBeat.Sub(now), 0), every) // the wall clock may have been set
	p.nextBeat = now.Add(left).Truncate(every).Add(every)
	return left
}

// canSkip reports whether a request need not be sent: it has nothing new for a
// member that has responded within an interval.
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

// queueNotice queues a notice in place of an older one. It reports true if the
// caller has to start the goroutine that sends it.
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

// startLocked reports whether a notice is due and no goroutine is sending. If
// so, the caller must start one.
func (p *progress) startLocked() bool {
	if p.active || p.dueLocked() == nil {
		return false
	}
	p.active = true
	return true
}

// dueLocked returns the notice to send now, if any. That is the waiting notice,
// or the part of it that covers the entries in flight, because later entries
// are sent only after those are on disk. It drops a notice from an old term, or
// one whose index the follower has or is about to get.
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

// nextNotice takes the notice to send. early reports that the follower has not
// acknowledged its entries yet. If it returns nil, the sending goroutine must
// end.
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

// maxOvertakes is how many notices may overtake the same entries. After that
// the entries count as delayed, and the next notice waits for their
// acknowledgement.
const maxOvertakes = 3

// requeueNotice queues a notice again that overtook its entries.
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

// dropNotice stops sending notices, because after one failure the next would
// fail too. The next request that succeeds resumes them.
func (p *progress) dropNotice() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next, p.partialNotice = nil, 0
	p.active = false
}
