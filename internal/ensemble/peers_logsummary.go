// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
)

// logSummary is what a member learns by scanning its log when it starts. The
// member cannot apply the log yet, because no entry is known to be committed
// until there is a leader. To elect a leader, however, the members need to know
// the ID of their ensemble and the last addresses of the others.
type logSummary struct {
	cluster  string // the ensemble's ID, or "" if the log does not prove it
	proposed string // the ensemble ID in the first epoch entry, which may not be committed
	complete bool   // the log begins at index 1
	members  map[string]state.Member
}

// scan adds the next log entry to the summary.
//
// The first epoch entry proposes the ensemble's ID, but the ID is valid only if
// that entry was committed. scan therefore accepts the ID only once a later
// entry proves the commit. The proof is in the stamp that the leader attaches
// to an entry, which shows whether the leader had already applied anything.
func (s *logSummary) scan(l *raft.Log) {
	s.complete = s.complete || l.Index == 1
	if l.Type != raft.LogCommand {
		return
	}
	if st, err := state.ReadStamp(l.Extensions); err == nil && st.Check.Zxid > 0 && s.complete {
		s.cluster = s.proposed
	}
	if e, err := state.ReadEpoch(l.Data); err == nil {
		if s.proposed == "" {
			s.proposed = e.Cluster
		}
		for _, m := range e.Members {
			s.addMember(m)
		}
	} else if f, err := state.ReadBatch(l.Data); err == nil {
		for _, raw := range f.Requests {
			if len(raw) > 0 && state.RequestKind(raw[0]) == state.ReqMember {
				if q, ok := state.ReadRequest(raw); ok {
					s.addMember(q.Member)
				}
			}
		}
	}
}

func (s *logSummary) addMember(m state.Member) {
	if s.members == nil {
		s.members = map[string]state.Member{}
	}
	s.members[m.ID] = m
}
