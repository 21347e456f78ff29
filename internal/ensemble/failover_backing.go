// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

var errBacksAnother = errors.New("this voter expects a request for its vote from another candidate")

// backing is the candidate that a slow voter expects to vote for. The zero value has none.
type backing struct {
	mu    sync.Mutex // guards the fields below
	id    string
	log   logEnd
	until time.Time
}

// admitPreVote has a voter with a slow disk or a busy host back one candidate at a time
// (D60). If that one is as slow, it needs seconds before it asks for votes. Meanwhile
// other voters would campaign too, and split the vote.
func (f *failover) admitPreVote(candidate string, q *raft.RequestPreVoteRequest) error {
	log := logEnd{q.LastLogIndex, q.LastLogTerm}
	if f.node.leader() != "" || f.node.logEnd().newerThan(log) {
		return nil // raft refuses a leader's rival, and an older log
	}
	if !f.back(candidate, log) {
		return errBacksAnother
	}
	return nil
}

// back returns false if this voter is slow and backs another candidate. One with a
// newer log takes that one's place, because it may be the only one that can win.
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
