// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// A founder may fail before anybody has its log, and the others go on without it. Then it takes its founding back, and goes on as if it had no log.
// Raft has no way to empty a log. But it replaces entries by those of another term if a leader sends such. So this member sends itself a first
// entry of term 0, which no leader has, and which gives way to that of any other.

// lastIndex is the index of the newest entry, and 0 if there is nothing but a founding that was taken back.
func (e *Ensemble) lastIndex() uint64 {
	if len(e.configuration()) == 0 {
		return 0
	}
	return e.raft.LastIndex()
}

// rests reports whether nobody leads, and the log ends with that entry.
func (e *Ensemble) rests(last uint64) func() bool {
	return func() bool {
		_, leader := e.raft.LeaderWithID()
		return leader == "" && e.lastIndex() == last
	}
}

// unfounded reports whether the log, which ends with that entry, is that of an ensemble that never came about: nobody has written anything there, and so
// many of its voters do not have it that no ensemble can.
func (e *Ensemble) unfounded(last uint64, voices []voice) bool {
	if e.cluster() != "" {
		return false
	}
	for i := uint64(2); i <= last; i++ {
		var l raft.Log
		if e.store.ReadLog(i, &l) != nil {
			return false
		}
		if _, err := state.ReadEpoch(l.Data); err != nil && l.Type != raft.LogNoop {
			return false
		}
	}
	voters, without := e.voterIDs(), 0
	for _, v := range voices {
		others := strings.Split(strings.ReplaceAll(v.peers, observing, ""), ", ")
		if v.err == nil && slices.Contains(voters, v.who.ID) && (v.last == 0 || v.who.Cluster != "" && !slices.Contains(others, e.cfg.ID)) {
			without++
		}
	}
	return last == 1 || without > (len(voters)-1)/2 // a leader has two entries before anybody else has any
}

// takeBack replaces a log that ends with an entry, unless there is a leader.
func (e *Ensemble) takeBack(last uint64) bool {
	term, founders := e.store.Term(), e.voterIDs()
	// The first message makes a candidate a follower of nobody, for as long as a follower waits for its leader. If it stands again after that, its term is a
	// newer one, and raft does not take the second message.
	if e.net.Append(e.life, e.rests(last), term) != nil || e.net.Append(e.life, e.rests(last), term, &raft.Log{Index: 1, Type: raft.LogNoop}) != nil {
		return false
	}
	e.log.Info("no ensemble has come of a founding, so this instance looks for others again", "founders", founders)
	e.afterConfig(nil)
	return true
}

// foundAgain is found for a member that has voted before, for a founder that may be gone, or has taken back what it had founded.
func (e *Ensemble) foundAgain(peers []Peer) error {
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(firstConfiguration(peers))}
	return e.net.Append(e.life, e.rests(0), e.store.Term(), entry)
}
