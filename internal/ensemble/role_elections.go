// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"

	"github.com/zk/zk/internal/util/measure"
)

// Elections collects statistics about changes of leader: how long this member
// is without a leader, and how long it then needs to catch up with the new one.
// The zero value describes a member that has not started yet.
type Elections struct {
	mu       sync.Mutex // guards the fields below
	leader   string     // the last reported leader; "" while the member is looking for one
	lost     time.Time  // when the previous leader was lost
	found    time.Time  // when a leader was known again; zero while there is none
	down     time.Time  // when the current outage began; zero if there is none
	epoch    uint64     // the newest term whose first entry this member has applied
	term     uint64     // the term of the leader that was found
	leads    bool
	since    time.Time // when this member became the leader
	losses   int64
	election measure.Recorder[time.Duration]
	catchUp  measure.Recorder[time.Duration]
	outage   measure.Recorder[time.Duration]
	leading  measure.Recorder[time.Duration] // outages that ended with this member as the leader
}

// start is called once, when the member begins to look for a leader.
func (e *Elections) start() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lose(time.Now())
}

func (e *Elections) lose(now time.Time) {
	e.leader, e.lost, e.found = "", now, time.Time{}
	e.losses++
	if e.down.IsZero() {
		e.down = now
	}
}

// follow records a change of role or leader.
func (e *Elections) follow(info RoleInfo) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	leads := info.Role == RoleLeader
	if leads && !e.leads {
		e.since = now
	}
	e.leads = leads
	if info.Role == RoleStopped || info.Leader == e.leader {
		return
	}
	if e.leader != "" { // a direct switch to another leader also counts as a loss, since there was an election
		e.lose(now)
	}
	e.leader = info.Leader
	if e.leader == "" {
		return
	}
	e.found, e.term = now, info.Term
	e.election.Add(now.Sub(e.lost))
	e.caughtUp(now)
}

// begun records that this member has applied the first entry of the leader of
// term.
func (e *Elections) begun(term uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.epoch = max(e.epoch, term)
	e.caughtUp(time.Now())
}

func (e *Elections) caughtUp(now time.Time) {
	if e.down.IsZero() || e.found.IsZero() || e.epoch < e.term {
		return
	}
	e.outage.Add(now.Sub(e.down))
	if e.leads {
		e.leading.Add(now.Sub(e.down))
	} else {
		e.catchUp.Add(now.Sub(e.found))
	}
	e.down = time.Time{}
}

// Read calls fn with the statistics:
//
//   - since is when this member became the leader, or zero if it does not lead.
//   - losses is how many times the member has lost its leader. The member's
//     start counts as one loss.
//   - election is the time spent without a leader.
//   - catchUp is the time from finding a new leader to applying its first
//     entry. It is recorded only if the new leader is another member.
//   - outage is the whole time from losing a leader to applying a new leader's
//     first entry.
//   - leading is like outage, but covers only the outages that ended with this
//     member as the leader.
func (e *Elections) Read(
	fn func(since time.Time, losses int64, election, catchUp, outage, leading measure.Summary[time.Duration]),
) {
	e.mu.Lock()
	defer e.mu.Unlock()
	since := time.Time{}
	if e.leads {
		since = e.since
	}
	fn(since, e.losses, e.election.Summary(), e.catchUp.Summary(), e.outage.Summary(), e.leading.Summary())
}
