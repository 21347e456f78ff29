// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// carriedSoon is for how long an AppendEntries under way is taken to be about
// to bring the news. After that it may be stuck.
const carriedSoon = 50 * time.Millisecond

// progress is what one member has been told, and has acknowledged, of this
// member's log.
type progress struct {
	mu sync.Mutex

	term    uint64 // what matched and known are about
	matched uint64 // entries acknowledged
	leaving uint64 // entries under way
	lastly  uint64 // term of the last of them
	left    time.Time
	known   uint64 // commit index it is known to have seen

	observes bool      // it has no vote: see Observes
	heard    time.Time // when it has taken something last

	coming      uint64 // commit index under way, in term
	comingSince time.Time

	next   *raft.AppendEntriesRequest // notice to be sent
	partly uint64                     // up to where a part of it has been
	ahead  int                        // notices that were quicker than the entries under way
	active bool                       // a goroutine sends notices

	kept promise
}

// promise is up to which index a storage has acknowledged what is committed. It
// is good for ever, whoever leads.
type promise struct {
	storage string
	upTo    uint64
}

// inTermLocked makes the record one of this term. It reports false for a term gone by.
func (p *progress) inTermLocked(term uint64) bool {
	if term > p.term {
		p.term, p.matched, p.leaving, p.known, p.coming, p.partly = term, 0, 0, 0, 0, 0
	}
	return term == p.term
}

// sending returns what the member has promised before it sees the request: the
// answer to a later one may come first.
func (p *progress) sending(args *raft.AppendEntriesRequest) promise {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inTermLocked(args.Term) {
		now := time.Now()
		if args.LeaderCommitIndex > p.coming {
			p.coming, p.comingSince = args.LeaderCommitIndex, now
		}
		if n := len(args.Entries); n > 0 {
			p.leaving, p.lastly, p.left, p.ahead = args.PrevLogEntry+uint64(n), args.Entries[n-1].Term, now, 0
		}
	}
	return p.kept
}

// forget drops a promise that was broken. It reports false if that is known.
func (p *progress) forget(broken promise) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kept.storage != broken.storage || p.kept.upTo < broken.upTo {
		return false
	}
	p.kept = promise{}
	return true
}

// sent records the outcome. It reports true if the caller has to start the
// goroutine that sends notices.
func (p *progress) sent(args *raft.AppendEntriesRequest, success bool, storage string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inTermLocked(args.Term) {
		return false
	}
	if args.LeaderCommitIndex == p.coming {
		p.coming = 0
	}
	if success {
		p.heard = time.Now()
		p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
		p.known = max(p.known, min(args.LeaderCommitIndex, p.matched))
		if p.kept.storage != storage {
			p.kept = promise{storage: storage}
		}
		p.kept.upTo = max(p.kept.upTo, args.LeaderCommitIndex)
	} else if len(args.Entries) > 0 { // a notice that has overtaken the entries says nothing of them
		p.leaving = 0
	}
	return p.startLocked()
}

// quietFor is for how long an observer that has everything is sent nothing.
const quietFor = 250 * time.Millisecond

// Observes says whether a member is an observer. Raft repeats to each member
// twenty times a second that it leads and what is committed, and looks only at
// its voters' answers to tell whether it still does. Of an ensemble of a
// hundred most are observers, so these are told less often.
func (n *Net) Observes(id string, does bool) {
	p := &n.peer(id).said
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observes = does
}

// spared reports whether a request need not be sent: it would tell an observer
// nothing new, and the last one was a moment ago.
func (p *progress) spared(args *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.observes && len(args.Entries) == 0 && time.Since(p.heard) < quietFor &&
		p.term == args.Term && p.matched >= args.PrevLogEntry && p.known >= args.LeaderCommitIndex
}

func (p *progress) matchedIn(term uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term != term {
		return 0
	}
	return p.matched
}

// notice queues a notice in place of an older one. It reports true if the
// caller has to start the goroutine that sends it.
func (p *progress) notice(args *raft.AppendEntriesRequest) bool {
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
	soon := p.coming >= index && time.Since(p.comingSince) < carriedSoon
	if p.next.Term < p.term || p.known >= index || soon {
		p.next = nil
		return nil
	}
	switch underWay := p.leaving > p.matched && time.Since(p.left) < carriedSoon; {
	case p.matched >= index || underWay && p.leaving >= index:
		return p.next
	case underWay && p.leaving > p.partly:
		part := *p.next
		part.PrevLogEntry, part.PrevLogTerm, part.LeaderCommitIndex = p.leaving, p.lastly, p.leaving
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
		p.partly = args.PrevLogEntry
	}
	return args, p.matched < args.PrevLogEntry
}

// mayOvertake is how many notices may be quicker than the same entries. After that
// something holds these up, and the next notice waits for their acknowledgement.
const mayOvertake = 3

// overtook queues a notice again that was quicker than the entries.
func (p *progress) overtook(args *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ahead++; p.ahead == mayOvertake {
		p.leaving = 0
	}
	p.partly = 0
	if p.next == nil {
		p.next = args
	}
}

// dropNotice ends the sending of notices: where one failed the next fails too.
func (p *progress) dropNotice() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next, p.partly = nil, 0
	p.active = false
}
