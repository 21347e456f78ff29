// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
)

// logSummary is what a member learns from its log at the start. No entry is known
// to be committed before there is a leader. But to elect one, the members need to
// know their ensemble, and where the others were.
type logSummary struct {
	cluster  string // "" if the log does not prove it
	proposed string // the ensemble's id in the first epoch, which may not be committed
	complete bool   // the log begins at index 1
	members  map[string]state.Member
}

// scan takes the next entry. The id in the first epoch counts only if that entry
// was committed. A later stamp proves it, by saying that its leader had applied
// something.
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
