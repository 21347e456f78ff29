// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"strconv"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

// Time in which the ensemble is idle counts towards the age of a TTL znode,
// whereas time in which the ensemble is down does not (DM-82). The log cannot
// tell the two apart, because an idle ensemble appends nothing. Each voter
// therefore records the idle time in a marker, which is a value stored outside
// the log.
//
// If this marker is lost, znodes merely expire late. Unlike with other markers,
// a failure to read or write it does not stop the member.

const (
	idleMarker = "idle"

	// idleMarkerEvery is how often the marker is written, and therefore how
	// much idle time can be lost if all voters crash.
	idleMarkerEvery = time.Minute
)

// idleTime is a member's record of how long the ensemble has been idle. The
// newest field is the latest timestamp in the log. The counted field is that
// timestamp plus the idle time. The at field says when the idle time was
// measured.
type idleTime struct {
	newest, counted int64
	at              time.Time
}

// loadIdleTime returns the idle time that the member recorded before it was
// restarted. Counting resumes at the time started.
func (n *node) loadIdleTime(started time.Time) *idleTime {
	newest := n.newestStamp()
	counted := newest
	if marker, _ := n.store.Marker(idleMarker); len(marker) == 2 && marker[0] == strconv.FormatInt(newest, 10) {
		counted, _ = strconv.ParseInt(marker[1], 10, 64)
	}
	return &idleTime{newest, counted, started}
}

// countedStamp returns the ensemble's time as far as this member has counted it
// by itself, or 0 if the member has never had a timestamp. It differs from
// Machine.ContinuedStamp after a restart of this member, when it includes two
// more periods: the ensemble's idle time before the restart, and the wait for an
// election since the restart.
func (n *node) countedStamp() int64 {
	if idle := n.idleAtStart.Load(); idle != nil && idle.newest != 0 && idle.newest >= n.appliedStamp() {
		return idle.counted + time.Since(idle.at).Milliseconds()
	}
	now, _ := n.machine.ContinuedStamp()
	return now
}

// keepIdleMarker periodically stores the idle time, and does so one last time
// when the member stops. Only voters store it, and only while there are TTL
// znodes.
func (n *node) keepIdleMarker() {
	for running := !n.store.InMemory; running; {
		running = wait.Sleep(n.life.ctx, idleMarkerEvery)
		var applied int64
		var aging bool
		n.machine.ReadAny(func(st *state.State) { applied, aging = st.Now, st.HasTTLs() })
		if !aging || !n.isVoter(n.cfg.ID) {
			continue
		}
		marker := []string{strconv.FormatInt(applied, 10), strconv.FormatInt(n.countedStamp(), 10)}
		if err := n.store.OverwriteMarker(idleMarker, marker); err != nil {
			n.log.Debug("idle time not stored", "err", err)
		}
	}
}
