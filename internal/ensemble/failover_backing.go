// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

var errBacksAnother = errors.New("this voter expects a request for its vote from another candidate")

// backing records the one candidate to which a voter with a slow disk or a busy
// host currently grants pre-votes. The zero value means that there is no such
// candidate.
type backing struct {
	mu    sync.Mutex // guards the fields below
	id    string
	log   logEnd
	until time.Time
}

// admitPreVote makes a voter with a slow disk or a busy host grant pre-votes to
// only one candidate at a time (D60). If that candidate is equally slow,
// seconds pass between its pre-vote and its request for real votes. Without
// this limit, other voters would start campaigns in that time, and split the
// vote.
func (f *failover) admitPreVote(candidate string, q *raft.RequestPreVoteRequest) error {
	log := logEnd{q.LastLogIndex, q.LastLogTerm}
	if f.node.leader() != "" || f.node.logEnd().newerThan(log) {
		return nil // raft itself rejects the pre-vote if there is a leader, or the candidate's log is older
	}
	if !f.back(candidate, log) {
		return errBacksAnother
	}
	return nil
}

// back reports whether this voter may grant a pre-vote to candidate. A slow
// voter reserves its pre-vote for one candidate for as long as a vote is likely
// to take, and back returns false for other candidates during that time. A
// candidate with a newer log takes over the reservation, because it may be the
// only candidate that can win.
func (f *failover) back(candidate string, log logEnd) bool {
	voteTime := f.node.load.Lasting()
	if write := f.health.writeTime(); write >= slowWrite {
		voteTime += writesPerVote * write
	}
	if voteTime == 0 {
		return true
	}
	b := &f.backing
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Now().After(b.until) || log.newerThan(b.log) {
		b.id, b.log, b.until = candidate, log, time.Now().Add(voteTime)
	}
	return b.id == candidate
}
