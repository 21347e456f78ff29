// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// clock makes the leader's stamps, which timeline steers towards the clocks of the voters (D19).
type clock struct {
	began time.Time // from here on the monotonic time is counted

	mu   sync.Mutex
	line timeline
}

// tell calls fn with the timeline, and with the monotonic time in milliseconds.
func (c *clock) tell(fn func(line *timeline, now int64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn(&c.line, time.Since(c.began).Milliseconds())
}

// begin begins a leadership, behind the newest stamp of the log.
func (c *clock) begin(newest int64) {
	c.tell(func(line *timeline, now int64) { *line = timeline{since: now, stamp: newest} })
}

// raise makes later stamps follow one that was found in the log.
func (c *clock) raise(newest int64) {
	c.tell(func(line *timeline, now int64) { line.raise(now, newest) })
}

// now is the stamp of an entry proposed now.
func (c *clock) now() (stamp int64) {
	c.tell(func(line *timeline, now int64) { stamp = line.at(now) })
	return stamp
}

// Restored is told of a backup, under the machine's lock, so that nobody sees that state and counts its time as before: nothing in it is
// older than it was when it was taken.
func (e *Ensemble) Restored(taken, newest int64) {
	e.clock.tell(func(line *timeline, now int64) {
		line.raise(now, newest)
		line.skip(taken, line.at(now))
	})
}

// stamp is what this member adds to an entry as the leader.
func (l *leadership) stamp() state.Stamp {
	return state.Stamp{Now: l.clock.now(), Quota: l.cfg.EnforceQuota, NoTTL: l.cfg.RefuseTTL, Feature: l.feature.Load(), Check: l.machine.Checkpoint()}
}

// date begins the time of a leadership. It goes on from the last stamp until a majority of the voters has said what its
// clocks say, which an ensemble of one has at once. Where there is no stamp yet it waits for them.
func (l *leadership) date(ctx context.Context) {
	newest := l.newestStamp()
	for newest == 0 && ctx.Err() == nil {
		answers := l.survey(ctx)
		format, voters, answered := uint64(state.NewestFormat), l.voterIDs(), 0
		for _, c := range answers {
			format = min(format, c.format)
		}
		for _, id := range voters {
			if _, ok := answers[id]; ok || id == l.cfg.ID {
				answered++
			}
		}
		if answered <= len(voters)/2 { // nothing could be committed either
			Pause(ctx, askAgain)
			continue
		}
		// The first token must already come from the clock, so a new ensemble
		// does not wait for absent members to learn which formats they know.
		l.feature.Store(format)
		var ok bool
		if newest, ok = l.clocks(answers); !ok {
			newest = l.cfg.Now().UnixMilli()
		}
		break
	}
	l.clock.begin(newest)
	l.steer(nil)
}

// newestStamp returns the time up to which this member's log goes, applied or not; 0 if nothing has ever been written.
func (e *Ensemble) newestStamp() int64 {
	newest := e.lastStamp()
	last, _ := e.store.LastIndex()
	var l raft.Log
	if e.store.ReadLog(e.store.LastCommand(last), &l) == nil { // there is no entry 0
		if st, err := state.ReadStamp(l.Extensions); err == nil {
			newest = max(newest, st.Now)
		}
	}
	return newest
}

// lastStamp is the newest one that was applied.
func (e *Ensemble) lastStamp() (now int64) {
	e.machine.Read(func(st *state.State) { now = st.Now })
	return now
}

// steer takes the stamps towards the clocks of the voters.
func (e *Ensemble) steer(answers map[string]condition) {
	if goal, ok := e.clocks(answers); ok {
		e.clock.tell(func(line *timeline, now int64) { line.steer(now, goal) })
	}
}

// clocks returns what the middle one of the voters' clocks says, if enough of them are known.
func (e *Ensemble) clocks(answers map[string]condition) (goal int64, ok bool) {
	var known []int64
	voters := e.voterIDs()
	for _, id := range voters {
		if id == e.cfg.ID {
			known = append(known, e.cfg.Now().UnixMilli())
		} else if c := answers[id]; c.clock != 0 {
			known = append(known, c.clock+time.Since(c.heard).Milliseconds())
		}
	}
	return middle(known, len(voters))
}
