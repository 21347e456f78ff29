// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Status implements recipes.ShardStatus.
type Status struct {
	Holder
	Planned, Failed []string
	LeftOut         bool
}

// ReadStatus returns the status of every shard of a group, sorted by shard.
func ReadStatus(ctx context.Context, session *zk.Session, l *Layout) ([]Status, error) {
	var s *state
	err := call.InView(ctx, session, func(v *zk.View) error {
		s = newState(l)
		for _, root := range []string{l.party, l.locks, l.plan} {
			if err := s.readSubtree(v, root); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.derive(nil)
	items := slices.Concat(s.items, slices.Collect(maps.Keys(s.queues)))
	if len(s.seats) > 0 || !s.legacy { // otherwise only kazoo is left, which follows no plan
		items = slices.Concat(items, s.known[s.keys.list].all(), slices.Collect(maps.Keys(s.entries)))
	}
	slices.Sort(items)
	var all []Status
	failed := s.failedOn(Load)
	for _, item := range slices.Compact(items) {
		all = append(all, Status{s.holder(item), s.planned(item), failed[item], s.entries[item].owner == nobody})
	}
	return all, nil
}

// readSubtree adds the znodes at and below root to s. It fails if an ACL hides
// one of them, which would otherwise look like a shard without an owner.
func (s *state) readSubtree(v *zk.View, root string) error {
	unseen := 1
	for z, err := range v.Walk(root) {
		if fault.NoNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		s.apply(zk.Znode{}, z)
		unseen += z.Stat.NumChildren - 1
	}
	if unseen == 0 {
		return nil
	}
	if _, err := v.Get(root); fault.NoNode(err) {
		return nil
	}
	return fault.OpError("shards", root, zk.ErrNoAuth)
}

// unserved reports whether a shard should be served, and is not.
func (s *state) unserved(item string) bool {
	return s.server(item) == 0 && s.entries[item].owner != nobody && (s.offers(item) || s.known[s.keys.list].has(item))
}

// reportInterval is how often the elected instance looks for shards that stay
// unserved, and maxReported is how many of them it names in the log.
const (
	reportInterval = 5 * time.Second
	maxReported    = 10
)

func (in *Instance) countUnserved() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.outages.Lasting(time.Now()))
}

// watchdog logs the problems of a group that no write reports.
type watchdog struct {
	*Instance
	group           int // the state's groupVersion at the last step
	twin, lists     lasting
	keys            lasting
	nextReport      time.Time
	unservedWarning call.WarningLimit
}

// lasting detects that a problem has had the same cause for some time.
type lasting struct {
	cause int64 // 0 while there is no problem
	due   time.Time
}

func (l *lasting) set(cause int64, due time.Time) {
	if cause != l.cause {
		l.cause, l.due = cause, due
	}
	if cause == 0 {
		l.due = time.Time{}
	}
}

// fire reports true once for each cause, when it is due.
func (l *lasting) fire(now time.Time) bool {
	if l.due.IsZero() || now.Before(l.due) {
		return false
	}
	l.due = time.Time{}
	return true
}

func (w *watchdog) step(context.Context) (again time.Time, _ error) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.state
	if w.group != s.groupVersion {
		w.group = s.groupVersion
		w.observe(now)
	}
	if w.twin.fire(now) {
		w.log.Warn("members of a Partitioner share an id, and so one share of the shards: give each its own",
			"id", w.ID)
	}
	if w.lists.fire(now) {
		w.log.Warn("members of a Partitioner were given different items: each item is shared among those who have it")
	}
	if w.keys.fire(now) {
		w.reportKeys()
	}
	if s.elected == w.run && len(w.outages) > 0 {
		if !now.Before(w.nextReport) {
			w.nextReport = now.Add(reportInterval)
			w.reportUnserved(now)
		}
		again = w.nextReport
	}
	for _, due := range []time.Time{w.twin.due, w.lists.due, w.keys.due} {
		if !due.IsZero() && (again.IsZero() || due.Before(again)) {
			again = due
		}
	}
	return again, nil
}

func (w *watchdog) observe(now time.Time) {
	s := w.state
	var twin, lists, keys int64
	i := slices.IndexFunc(s.members, func(m member) bool { return m.id == w.ID })
	if i >= 0 && i+1 < len(s.members) && s.members[i+1].id == w.ID {
		twin = int64(s.members[i].token)
	}
	if s.elected == w.run {
		if slices.ContainsFunc(s.members, func(m member) bool { return m.list != 0 && m.list != w.list.digest }) {
			lists = 1
		}
		if s.keys.next != 0 {
			keys = int64(s.keysStat.Mzxid)
		}
	}
	// After a crash, an instance's znodes can stay for two session timeouts,
	// because a new Raft leader restarts the timeouts of all sessions.
	w.twin.set(twin, now.Add(2*w.timeout))
	w.keys.set(keys, now.Add(3*w.timeout))
	w.lists.set(lists, now.Add(w.Quiet))
}

func (w *watchdog) reportKeys() {
	run, waiting := w.state.unacknowledged()
	for item, queue := range w.state.queues {
		if i := slices.IndexFunc(queue, func(c contender) bool { return c.Run == run }); waiting && i >= 0 {
			w.log.Warn("keys cannot move to their new shards: a holder has not acknowledged the list",
				"shard", item, "holder", queue[i].ID)
			return
		}
	}
}

func (w *watchdog) reportUnserved(now time.Time) {
	items := slices.DeleteFunc(w.outages.Lasting(now), func(item string) bool { return !w.state.unserved(item) })
	if len(items) == 0 || !w.unservedWarning.Allow() {
		return
	}
	slices.Sort(items)
	for _, item := range items[:min(len(items), maxReported)] {
		w.log.Warn("shard stays unserved",
			"shard", item, "assigned", first(w.state.planned(item)), "unserved", len(items))
	}
}
