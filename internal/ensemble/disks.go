// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"sync"
	"time"
)

// A write is done when a majority has it on disk. Where one follower is away or slow, that takes the leader's disk, and a slow one
// slows everyone. Leadership moves away from it by itself (D36).

// pace remembers what the last writes to the disk took. The zero value is ready to use.
type pace struct {
	mu   sync.Mutex
	last [15]paced
	n    int
}

type paced struct {
	at   time.Time
	took time.Duration
}

// paceFor is how long a write counts: less than slowFor, so that one bad moment does not move leadership.
const paceFor = 3 * time.Second

func (p *pace) add(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last[p.n%len(p.last)] = paced{time.Now(), took}
	p.n++
}

// recent is the median of what they took, which one slow write among many does not move; 0 if there was none lately.
func (p *pace) recent() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	var have []time.Duration
	for _, w := range p.last[:min(p.n, len(p.last))] {
		if time.Since(w.at) < paceFor {
			have = append(have, max(w.took, 1)) // a disk in memory takes no time at all
		}
	}
	if len(have) == 0 {
		return 0
	}
	slices.Sort(have)
	return have[len(have)/2]
}

const (
	slowTimes = 3                    // a leader's disk is slow if another takes less than a third of its time,
	slowBy    = 5 * time.Millisecond // and so much less,
	slowFor   = 2 * surveyEvery      // for so long

	restLeast = time.Minute
	restMost  = time.Hour
)

// slowness decides when a slow disk is reason enough for its member to hand leadership over. Disks that are slow by turns do not
// keep it going round: each time the member rests for longer before it does so again. The zero value is ready to use.
type slowness struct {
	mu    sync.Mutex // guards the fields below
	began time.Time  // when it was found slow; zero if it is not
	rest  cooldown
}

// successor is told with each survey what a write takes here, and at those who can take over; 0 stands for an unknown time. It
// returns who is to lead, "" for no change.
func (s *slowness) successor(now time.Time, here time.Duration, there map[string]time.Duration) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	best := ""
	for id, took := range there {
		if took > 0 && here > slowTimes*took && here > took+slowBy && (best == "" || took < there[best] || took == there[best] && id < best) {
			best = id
		}
	}
	if best == "" {
		s.began = time.Time{}
		return ""
	}
	if s.began.IsZero() {
		s.began = now
	}
	if now.Sub(s.began) < slowFor || !s.rest.over(now) {
		return ""
	}
	s.began, s.rest.shortest, s.rest.longest = time.Time{}, restLeast, restMost
	s.rest.begin(now)
	return best
}

// spareDisk hands leadership over if this member's disk has become a burden.
func (l *leadership) spareDisk(others map[string]condition) {
	here, there := l.pace.recent(), map[string]time.Duration{}
	for _, id := range l.voterIDs() {
		if c, ok := others[id]; ok && !c.stopping && c.delay < busyDelay && l.net.Matched(id)+caughtUp >= l.raft.LastIndex() {
			there[id] = c.write
		}
	}
	id := l.slow.successor(time.Now(), here, there)
	if id == "" {
		return
	}
	l.log.Warn("slow disk: leadership goes to a member with a faster one", "write", here, "to", id, "its write", there[id])
	if err := l.transfer(l.over, id); err != nil && l.over.Err() == nil {
		l.log.Warn("leadership stays on a slow disk", "err", err)
	}
}
