// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// pausePerShard, times the number of shards, is the least time between two
// calls of a Planner. A call takes time proportional to all shards, so many
// moves have to share one.
const pausePerShard = 2 * time.Microsecond

// coordinator does the work of the elected instance, which is the one with the
// oldest seat. A seat stays the oldest until it is deleted, so a write that
// checks the seat is fenced, and whoever sees the deletion sees all such writes.
//
// Every write leaves a valid plan, because each shard's entry stands alone.
// Only one goroutine uses a coordinator.
type coordinator struct {
	*Instance
	writer writer
	term   zk.Token // the token of the seat with which it was elected when the step began

	plan     map[string][]string // what should be stored; nil if that is not known
	current  bool                // plan is for the members and the lists of the moment
	assigned assignment          // the input of plan, if Assign has made it
	asked    int                 // the state's version at the last call of the Planner
	askAgain time.Time           // when to call the Planner although nothing has changed
	compared int                 // the entriesVersion at which plan was last found to be stored, or -1
	pause    time.Duration       // how long to rest after this step
	failures call.WarningLimit
}

// step makes the next writes, if this instance is elected.
func (c *coordinator) step(ctx context.Context) (again time.Time, err error) {
	c.mu.Lock()
	elected, behind := c.state.elected == c.run, c.zxid < c.writer.written
	c.term = c.state.seats[c.run].token
	c.mu.Unlock()
	if !elected {
		c.plan, c.current, c.assigned, c.askAgain = nil, false, assignment{}, time.Time{}
		return again, nil
	}
	if behind {
		return again, nil
	}
	// The keys come first so that they have a list before any shard starts, but
	// a failure to store them must not keep shards from moving.
	wrote, keysErr := c.storeKeys(ctx, false)
	if wrote {
		return again, nil
	}
	again = c.replan(ctx)
	if err := c.storePlan(ctx); err != nil || keysErr != nil {
		return again, cmp.Or(err, keysErr)
	}
	if wrote, err = c.storeKeys(ctx, c.current); wrote || err != nil {
		return again, err
	}
	return again, c.deleteUnusedLists(ctx)
}

// replan makes a new plan if one is due, and returns when the next one is.
func (c *coordinator) replan(ctx context.Context) (again time.Time) {
	c.mu.Lock()
	planner := c.Planner != nil && !c.state.legacy
	c.mu.Unlock()
	if planner {
		c.assigned = assignment{}
		return c.askPlanner(ctx)
	}
	return c.assign()
}

func (c *coordinator) assign() (again time.Time) {
	now := time.Now()
	c.mu.Lock()
	due := c.roster.due
	if now.Before(due) || due.IsZero() && c.assigned.among != nil {
		c.mu.Unlock()
		c.current = c.current && due.IsZero()
		return due
	}
	a := c.state.newAssignment(c.roster.settle(now))
	again = c.roster.due
	c.mu.Unlock()
	if !a.equal(c.assigned) {
		c.assigned, c.plan, c.compared = a, nil, -1
		if len(a.lists) > 0 {
			err := fault.Isolate(func() error { c.plan = a.plan(c.Assign); return nil })
			if err != nil && c.Retry {
				c.warn(err)
				c.assigned = assignment{}
				c.mu.Lock()
				c.roster.debounce(maxListDebounces, now)
				again = c.roster.due
				c.mu.Unlock()
			} else if err != nil {
				select {
				case c.panics <- err:
				default: // Run is already stopping
				}
			}
		}
	}
	c.current = c.plan != nil
	return again
}

func (c *coordinator) askPlanner(ctx context.Context) (again time.Time) {
	now := time.Now()
	c.mu.Lock()
	// Instances that start together should all be in the first plan. The wait
	// counts from the seat, because they may all have waited for a quorum.
	if ready := c.seated.Add(c.Quiet); now.Before(ready) {
		c.mu.Unlock()
		return ready
	}
	s := c.state
	if s.version == c.asked && now.Before(c.askAgain) {
		c.mu.Unlock()
		return c.askAgain
	}
	c.asked, c.askAgain = s.version, now.Add(c.Quiet)
	c.roster.observe(s.members, now)
	c.roster.due = time.Time{} // a Planner is not debounced
	stays := func(m member) bool { return s.seats[m.run].Leaving == 0 }
	among := c.roster.candidates()
	if !slices.ContainsFunc(among, stays) {
		among = s.members // an instance that flaps is better than none
	}
	c.plan, c.current, c.compared = nil, false, -1
	if !slices.ContainsFunc(among, stays) {
		c.mu.Unlock()
		return c.askAgain // keep the plan for the next start
	}
	fleet, items := s.fleet(among), s.items
	c.mu.Unlock()

	var plan map[string][]string
	err := fault.Isolate(func() (err error) {
		bounded, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		plan, err = c.Planner(bounded, fleet)
		return err
	})
	c.pause = time.Duration(len(items)) * pausePerShard
	if err != nil {
		if ctx.Err() == nil {
			c.warn(err)
		}
		return c.askAgain
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.plan, c.current = s.complete(plan, items, among), slices.Equal(items, s.items)
	return c.askAgain
}

func (c *coordinator) warn(err error) {
	if c.failures.Allow() {
		c.log.Warn("cannot plan the shards: the last plan stays in effect", "err", err)
	}
}

// storePlan writes the entries that differ from the plan.
func (c *coordinator) storePlan(ctx context.Context) error {
	c.mu.Lock()
	var changes []change
	if c.plan != nil && c.compared != c.entriesVersion {
		changes = c.differences()
		if len(changes) == 0 {
			c.compared = c.entriesVersion
		}
	}
	c.mu.Unlock()
	return c.writer.store(ctx, c.term, changes)
}

// differences requires c.mu.
func (c *coordinator) differences() (changes []change) {
	s, cramped := c.state, c.writer.cramped()
	for item := range s.entries {
		if _, planned := c.plan[item]; !planned && !s.offers(item) {
			changes = append(changes, change{kind: remove, path: s.shards + "/" + item})
		}
	}
	var added []change
	for item, ids := range c.plan {
		e, exists := s.entries[item]
		if e.owner != 0 && (len(ids) > 0 && slices.Equal(e.ids, ids) || len(ids) == 0 && e.size == digestDigits &&
			e.owner == nobody) {
			continue
		}
		data := encodeEntry(ids)
		if exists && cramped && len(data) > e.size {
			if e.owner == hashID(first(ids)) {
				continue
			}
			data = data[:digestDigits]
		}
		switch path := s.shards + "/" + item; {
		case !exists:
			added = append(added, change{kind: create, path: path, data: []byte(data)})
		case e.ids == nil || data != encodeEntry(e.ids): // an ID with a slash is read back as two
			changes = append(changes, change{kind: update, path: path, data: []byte(data), version: zk.AnyVersion})
		}
	}
	return append(changes, added...) // new entries come last, because a quota may refuse them
}

// storeKeys takes the next step in changing the list that maps keys.
func (c *coordinator) storeKeys(ctx context.Context, planned bool) (wrote bool, err error) {
	c.mu.Lock()
	s := c.state
	k := s.nextKeys(planned)
	ch := change{kind: update, path: s.Layout.keys, data: k.encode(), version: s.keysStat.Version}
	if s.keysStat.Czxid == 0 {
		ch.kind = create
	}
	same := k == s.keys
	c.mu.Unlock()
	if same {
		return false, nil
	}
	err = c.writer.store(ctx, c.term, []change{ch})
	return err == nil, err
}

func (c *coordinator) deleteUnusedLists(ctx context.Context) error {
	c.mu.Lock()
	s := c.state
	var changes []change
	for d, parts := range s.parts {
		_, used := s.known[d]
		for _, st := range s.seats {
			used = used || parseDigest(st.List) == d
		}
		if used {
			continue
		}
		for i := range parts {
			changes = append(changes, change{kind: remove, path: s.partPath(d, i)})
		}
	}
	c.mu.Unlock()
	return c.writer.store(ctx, c.term, changes)
}

// coordinate runs a coordinator until ctx is done.
func (in *Instance) coordinate(ctx context.Context) {
	c := &coordinator{Instance: in, writer: writer{in: in}}
	in.repeat(ctx, func(ctx context.Context) (time.Time, error) {
		again, err := c.step(ctx)
		if c.pause > 0 {
			wait.Sleep(ctx, c.pause)
			c.pause = 0
		}
		return again, err
	})
}
