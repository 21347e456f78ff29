// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft lets a connected majority elect a leader only if its members vote by
// their logs alone. hashicorp/raft also consults each member's newest
// configuration, which may be stale or uncommitted. This file closes the two gaps
// that this leaves, and explains the case in which no majority is left.

// vouchForCandidate lets raft consider a candidate that this member does not
// know as a voter, if the candidate's log is newer: its promotion may be among
// the entries that this member has missed. Raft uses the id in the header only
// to look the sender up in its configuration. The vote goes to the address.
func (e *Ensemble) vouchForCandidate(header *raft.RPCHeader, lastIndex, lastTerm uint64) bool {
	index, term := e.store.Last()
	voters := e.voterIDs()
	if len(voters) == 0 || lastTerm < term || lastTerm == term && lastIndex <= index {
		return false
	}
	header.ID = []byte(voters[0])
	return true
}

// withholdConfig keeps an uncommitted configuration from members that have no
// vote in it. A voter that had the entry of its own demotion would neither
// campaign nor vote for a shorter log. If the leader died then, the others
// might still need that vote. Nothing waits for these members, so it costs no
// write any time.
func (e *Ensemble) withholdConfig(id string, args *raft.AppendEntriesRequest) {
	uncommitted := func(l *raft.Log) bool { return l.Type == raft.LogConfiguration && l.Index > e.raft.CommitIndex() }
	i := slices.IndexFunc(args.Entries, uncommitted)
	if i < 0 || e.isVoter(id) {
		return
	}
	if i == 0 && Pause(e.life, askAgain) && !uncommitted(args.Entries[0]) { // raft would call again at once
		e.withholdConfig(id, args)
		return
	}
	args.Entries = args.Entries[:i]
}

// quorumLostAfter is how long a member has no leader before it names the way out.
const quorumLostAfter = 20 * time.Second

// diagnoseQuorum says what to do about an outage that may be permanent. It is ""
// while an election may still end it.
func (e *Ensemble) diagnoseQuorum(leaderless time.Duration) string {
	const wayOut = "make a new ensemble from a survivor, with Recover (zkctl recover), or with Backup and Restore"
	voters := e.voterIDs()
	e.peers.mu.Lock()
	replaced := slices.DeleteFunc(slices.Clone(voters), func(id string) bool { return !e.peers.replaced[id] })
	e.peers.mu.Unlock()
	switch {
	case len(replaced) > (len(voters)-1)/2:
		return fmt.Sprintf("quorum lost: of the voters %q, %q run with another storage and cannot vote; "+
			"start them with their old directories, or %s", voters, replaced, wayOut)
	case len(voters) > 0 && leaderless >= quorumLostAfter:
		return fmt.Sprintf("a quorum needs %d of the voters %q; if too many are gone for good, %s", len(voters)/2+1, voters, wayOut)
	}
	return ""
}
