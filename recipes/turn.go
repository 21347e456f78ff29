// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// turn is the part of one call among all that change the same data at once, on whatever member: without it whoever is nearest to the
// leader wins nearly always. It is a hint; what keeps changes apart is the compare-and-set.
type turn struct {
	of      *team     // whose turn it is; nil where nobody was in the way yet
	looked  time.Time // since when what the change is made of is known
	leaves  bool      // the change gives up the team's place
	refused bool      // there is no line for this session, or whoever is before us in it hangs
}

// team has the calls that change the same data through one session. One after the other has its turn, which costs nothing. The team as a
// whole stands in line with those of other members, and makes a few changes each time, so that few of them wait for news from elsewhere.
type team struct {
	teamKey
	next ctxMutex // who has it has the turn; the others wait for it, first come, first served

	// Of who has next, and of nobody where there is no call.
	place   *contender // nil where the team is not in line
	first   time.Time  // since when it is the first in line
	changed time.Time  // when the last of its calls has changed the data; zero before the first

	// Guarded by teams.
	calls int
	ended int // calls that had the turn
	quiet *time.Timer
}

type teamKey struct {
	s   *zk.Session
	dir string // of the line
}

// teams has those of this process that have a call, or had one a moment ago.
var teams struct {
	sync.Mutex
	all map[teamKey]*team
}

const (
	// conflictsMax is after how many conflicts a team stands in line.
	conflictsMax = 2

	// turnTime is how long a team makes changes before it goes to the end of the line.
	turnTime = 20 * time.Millisecond

	// lull is how long a team keeps its place when nobody calls.
	lull = 2 * time.Millisecond

	// patience is how long the others wait for one in line: what a crash in the middle of a change costs them.
	patience = time.Second
)

// await returns when it is this call's turn: at once where it has it, or where nobody else is about to change the data. conflicts are those
// that the call has had; less than 0 means that nobody stands in any line. waited says that others may have changed the data meanwhile.
func (t *turn) await(ctx context.Context, s *zk.Session, dir string, conflicts int) (waited bool, err error) {
	if t.of == nil || t.of.dir != dir {
		t.end() // nobody waits for one turn while it has another: two could wait for each other
		if !t.refused {
			waited, err = t.join(ctx, teamKey{s, dir}, conflicts > 0 || conflicts == 0 && lined(ctx, s, dir))
		}
		if t.of == nil {
			if conflicts > 0 && err == nil {
				err = contention.Wait(ctx, conflicts-1)
			}
			return waited, err
		}
	}
	m := t.of
	if m.place != nil {
		return waited, nil
	}
	if conflicts < conflictsMax && !lined(ctx, s, dir) {
		return waited, nil
	}
	if t.refused {
		return waited, contention.Wait(ctx, conflicts)
	}
	c, err := enter(ctx, s, NewLock(s, dir).contender(s))
	if err == nil {
		others := line{blocks: lockKind.contends, patience: patience}
		if err = c.mind(ctx, func(watching context.Context) (bool, wait, error) {
			blocked, w, err := others.ahead(watching, c)
			return !blocked, w, err
		}); err == nil {
			m.place, m.first = c, time.Now()
			return true, nil
		}
		c.leave()
	}
	if ctx.Err() != nil {
		return false, ended(ctx)
	}
	if over(err) {
		return false, err
	}
	t.refused = true // it goes without as well
	return waited, nil
}

// busy tells whether there is any team.
func busy() bool {
	teams.Lock()
	defer teams.Unlock()
	return len(teams.all) > 0
}

// lined tells whether somebody stands in line at dir.
func lined(ctx context.Context, s *zk.Session, dir string) bool {
	st, _, _ := s.Exists(ctx, dir)
	return st.NumChildren > 0
}

// join waits for the turn in a team. Where there is none it makes one if somebody was met, by a conflict or in the line.
func (t *turn) join(ctx context.Context, key teamKey, met bool) (waited bool, err error) {
	teams.Lock()
	m := teams.all[key]
	if m == nil {
		if !met {
			teams.Unlock()
			return false, nil
		}
		m = &team{teamKey: key}
		m.quiet = time.AfterFunc(time.Hour, m.dissolve)
		if teams.all == nil {
			teams.all = map[teamKey]*team{}
		}
		teams.all[key] = m
	}
	m.calls++
	m.quiet.Stop()
	for before := -1; before != m.ended; { // else whoever has the turn hangs, or waits for us
		before = m.ended
		teams.Unlock()
		some, cancel := context.WithTimeout(ctx, patience)
		err = m.next.lock(some)
		cancel()
		if err == nil {
			t.of = m
			return m.changed.After(t.looked), nil
		}
		teams.Lock()
		if ctx.Err() != nil {
			break
		}
		err = nil
	}
	m.part()
	teams.Unlock()
	t.refused = true
	return true, err
}

// part takes a call out of the team.
func (m *team) part() {
	if m.calls--; m.calls == 0 {
		m.quiet.Reset(lull)
	}
}

// dissolve ends a team that nobody has called for a while.
func (m *team) dissolve() {
	teams.Lock()
	defer teams.Unlock()
	if m.calls > 0 || teams.all[m.teamKey] != m {
		return
	}
	delete(teams.all, m.teamKey)
	if m.place != nil {
		m.place.leave()
	}
}

// leaving are the steps that end the team's turn together with the change, so that the next one sees both at once. A team whose
// calls do not follow each other has a turn for each.
func (t *turn) leaving() []zk.Op {
	m := t.of
	if t.leaves = m != nil && m.place != nil && (m.changed.IsZero() || time.Since(m.first) > turnTime); !t.leaves {
		return nil
	}
	return []zk.Op{zk.OpDelete(m.place.path, zk.AnyVersion)}
}

// made notes that the change is made, or that the team has lost its place.
func (t *turn) made() {
	if t.of == nil {
		return
	}
	if t.of.changed = time.Now(); t.leaves {
		t.of.place = nil
	}
}

// end lets the next one have its turn.
func (t *turn) end() {
	m := t.of
	if m == nil {
		return
	}
	t.of = nil
	m.next.unlock()
	teams.Lock()
	defer teams.Unlock()
	m.ended++
	m.part()
}
