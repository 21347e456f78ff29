// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

var errBacksAnother = errors.New("this voter expects a request for its vote from another candidate")

// backing is the candidate whose pre-vote a voter with a slow disk has last granted.
// The zero value has none.
type backing struct {
	mu    sync.Mutex // guards the fields below
	id    string
	log   logEnd
	until time.Time
}

// admitPreVote has a voter with a slow disk back one candidate at a time (D60). If
// that one's disk is as slow, it needs seconds before it asks for votes. Meanwhile
// other voters would campaign too, and split the vote. A candidate with a newer log
// takes its place, because it may be the only one that can win.
func (f *failover) admitPreVote(candidate string, q *raft.RequestPreVoteRequest) error {
	write := f.health.writeTime()
	if write < slowWrite || f.node.leader() != "" {
		return nil
	}
	log := logEnd{q.LastLogIndex, q.LastLogTerm}
	if f.node.logEnd().newerThan(log) {
		return nil // the candidate's log is older, so raft refuses the pre-vote anyway
	}
	b := &f.backing
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case time.Now().After(b.until), log.newerThan(b.log):
		b.id, b.log, b.until = candidate, log, time.Now().Add(writesPerVote*write)
	case b.id != candidate:
		return errBacksAnother
	}
	return nil
}
