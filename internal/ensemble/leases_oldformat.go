// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"time"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
)

// A leader of the previous release raises the data format only when all listed
// members answer, so an ensemble that lists a dead member can still have a
// format below state.OldestLiveFormat. This member can replicate such a log,
// but it opens no session and restores no backup until the format is raised,
// because an old format lacks the rules that make sessions and restores safe.
// For example, before format 6 a restore does not wait for the leases that it
// ends.

var errOldFormat = errors.New("the ensemble still has an old data format: " +
	"remove the members that no longer run, or upgrade the leader")

// oldFormatWait is used only by the goroutine of Ensemble.follow.
type oldFormatWait struct {
	since  time.Time // when this member began to wait; zero if it is not waiting
	warned logging.Limit
}

func (s *Leases) awaitsFormat() (old bool) {
	s.node.machine.ReadAny(func(st *state.State) { old = st.HasOldFormat() })
	return old
}

// explainOldFormat logs a warning if this member has caught up with its leader,
// and has been waiting for at least warnAfter for the format to be raised.
func (s *Leases) explainOldFormat() {
	w := &s.oldFormat
	switch {
	case !s.awaitsFormat() || !s.CaughtUp():
		w.since = time.Time{}
	case w.since.IsZero():
		w.since = time.Now()
	case time.Since(w.since) >= warnAfter:
		// A raised format takes effect with the next write, which an idle
		// ensemble would never make.
		s.writes.post(&state.Request{Kind: state.ReqLocal})
		if more, ok := w.warned.Allow(); ok {
			s.node.log.Warn("this member opens no sessions yet", "why", errOldFormat, "leader", s.node.leader(),
				"more", more)
		}
	}
}
