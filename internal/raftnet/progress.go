// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// inflightTimeout is for how long an AppendEntries under way is taken to be about
// to bring the news. After that it may be stuck.
const inflightTimeout = 50 * time.Millisecond

// progress is what one member has been told, and has acknowledged, of this
// member's log.
type progress struct {
	mu sync.Mutex

	term          uint64 // what matched and known are about
	matched       uint64 // entries acknowledged
	inflight      uint64 // entries under way
	inflightTerm  uint64 // term of the last of them
	inflightSince time.Time
	knownCommit   uint64 // commit index it is known to have seen

	observer    bool      // it has no vote: see Observes
	lastSuccess time.Time // when it has taken something last

	sentCommit   uint64 // commit index under way, in term
	sentCommitAt time.Time

	next          *raft.AppendEntriesRequest // notice to be sent
	partialNotice uint64                     // up to where a part of it has been
	overtakes     int                        // notices that were quicker than the entries under way
	active        bool                       // a goroutine sends notices

	acked ackedCommit
}

// ackedCommit is up to which index a storage has acknowledged what is committed. It
// is good for ever, whoever leads.
type ackedCommit struct {
	storage string
	upTo    uint64
}

// inTermLocked makes the record one of this term. It reports false for a term gone by.
func (p *progress) inTermLocked(term uint64) bool {
	if term > p.term {
		p.term, p.matched, p.inflight, p.knownCommit, p.sentCommit, p.partialNotice = term, 0, 0, 0, 0, 0
	}
	return term == p.term
}

// recordSend returns what the member has promised before it sees the request: the
// answer to a later one may come first.
func (p *progress) recordSend(args *raft.AppendEntriesRequest) ackedCommit {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inTermLocked(args.Term) {
		now := time.Now()
		if args.LeaderCommitIndex > p.sentCommit {
			p.sentCommit, p.sentCommitAt = args.LeaderCommitIndex, now
		}
		if n := len(args.Entries); n > 0 {
			p.inflight, p.inflightTerm, p.inflightSince, p.overtakes = args.PrevLogEntry+uint64(n), args.Entries[n-1].Term, now, 0
		}
	}
	return p.acked
}

// forget drops a promise that was broken. It reports false if that is known.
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
func (p *progress) recordResult(args *raft.AppendEntriesRequest, success bool, storage string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inTermLocked(args.Term) {
		return false
	}
	if args.LeaderCommitIndex == p.sentCommit {
		p.sentCommit = 0
	}
	if success {
		p.lastSuccess = time.Now()
		p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
		p.knownCommit = max(p.knownCommit, min(args.LeaderCommitIndex, p.matched))
		if p.acked.storage != storage {
			p.acked = ackedCommit{storage: storage}
		}
		p.acked.upTo = max(p.acked.upTo, args.LeaderCommitIndex)
	} else if len(args.Entries) > 0 { // a notice that has overtaken the entries says nothing of them
		p.inflight = 0
	}
	return p.startLocked()
}

// observerInterval is for how long an observer that has everything is sent nothing.
const observerInterval = 250 * time.Millisecond

// Observes says whether a member is an observer. Raft repeats to each member
// twenty times a second that it leads and what is committed, and looks only at
// its voters' answers to tell whether it still does. Of an ensemble of a
// hundred most are observers, so these are told less often.
func (n *Net) Observes(id string, does bool) {
	p := &n.peer(id).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observer = does
}

// canSkip reports whether a request need not be sent: it would tell an observer
// nothing new, and the last one was a moment ago.
func (p *progress) canSkip(args *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.observer && len(args.Entries) == 0 && time.Since(p.lastSuccess) < observerInterval &&
		p.term == args.Term && p.matched >= args.PrevLogEntry && p.knownCommit >= args.LeaderCommitIndex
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
	if p.next != nil && (p.next.Term > args.Term || p.next.Term == args.Term && p.next.PrevLogEntry >= args.PrevLogEntry) {
		return false
	}
	p.next = args
	return p.startLocked()
}

// startLocked reports whether there is a notice to send now and nobody does.
// If so, the caller is to start who does.
func (p *progress) startLocked() bool {
	if p.active || p.dueLocked() == nil {
		return false
	}
	p.active = true
	return true
}

// dueLocked returns the notice to send now, if any: the one that waits, or as
// much of it as is about entries under way, for the next entries go out only
// when a disk has these. It drops one that the member knows of or is about to,
// or that is of an old term.
func (p *progress) dueLocked() *raft.AppendEntriesRequest {
	if p.next == nil || p.next.Term > p.term {
		return nil
	}
	index := p.next.PrevLogEntry
	soon := p.sentCommit >= index && time.Since(p.sentCommitAt) < inflightTimeout
	if p.next.Term < p.term || p.knownCommit >= index || soon {
		p.next = nil
		return nil
	}
	switch underWay := p.inflight > p.matched && time.Since(p.inflightSince) < inflightTimeout; {
	case p.matched >= index || underWay && p.inflight >= index:
		return p.next
	case underWay && p.inflight > p.partialNotice:
		part := *p.next
		part.PrevLogEntry, part.PrevLogTerm, part.LeaderCommitIndex = p.inflight, p.inflightTerm, p.inflight
		return &part
	}
	return nil
}

// nextNotice takes the notice to send, and tells whether the member has not
// acknowledged the entries yet. Nil means that there is none, and that who asks is
// done.
func (p *progress) nextNotice() (args *raft.AppendEntriesRequest, early bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch args = p.dueLocked(); args {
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

// maxOvertakes is how many notices may be quicker than the same entries. After that
// something holds these up, and the next notice waits for their acknowledgement.
const maxOvertakes = 3

// requeueNotice queues a notice again that was quicker than the entries.
func (p *progress) requeueNotice(args *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.overtakes++; p.overtakes == maxOvertakes {
		p.inflight = 0
	}
	p.partialNotice = 0
	if p.next == nil {
		p.next = args
	}
}

// dropNotice ends the sending of notices: where one failed the next fails too.
func (p *progress) dropNotice() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next, p.partialNotice = nil, 0
	p.active = false
}
