// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/clock"
)

const (
	defaultPriority = 100
	maxPriority     = 999
	maxIDBytes      = 512
	maxDue          = 9_999_999_999_999 // the latest due time, in the year 2286; more digits would sort incorrectly
)

// kazooNames is the layout of kazoo's LockingQueue, extended with due times and
// IDs. layout.Entry describes the names of its entries.
type kazooNames struct{}

func (kazooNames) dirs(path string) (entries, claims string) {
	return zkpath.Join(path, layout.QueueEntries), zkpath.Join(path, layout.QueueClaims)
}

func (kazooNames) sideDir(path, name string) string { return zkpath.Join(path, name) }

func (kazooNames) hasClaims() bool     { return true }
func (kazooNames) hasJobOptions() bool { return true }
func (kazooNames) hasDelays() bool     { return true }

func (kazooNames) missing() zk.CreateMode { return zk.Parents }

func (kazooNames) prefix(p placement, _ time.Time) (string, error) {
	e := layout.Entry{Priority: p.prio, ID: p.id}
	if p.prio == noPriority {
		e.Priority = defaultPriority
	}
	if !p.due.IsZero() {
		e.Due = dueMillis(p.due)
	}
	return e.Prefix(), nil
}

func (kazooNames) id(id string) string { return layout.EscapeField(id) }

func dueMillis(due time.Time) int64 {
	if due.Before(time.UnixMilli(maxDue)) {
		return max(clock.CeilMillis(due), 1)
	}
	return maxDue
}

func (kazooNames) parse(name string) (entry, bool) {
	e, ok := layout.ParseEntry(name)
	if !ok {
		return entry{}, false
	}
	return entry{name: name, prio: e.Priority, seq: e.Seq, due: e.Due, id: e.ID}, true
}

// first finds the next job. It orders entries by priority, then by how long
// they have been waiting, and then by sequence number.
//
// The cost of finding the next job grows with the number of claimed entries,
// not with the length of the queue. The exception is a priority in which some
// entries have an ID. To find the oldest entry with an ID, the scan has to step
// over every older entry that has no ID. Later scans avoid this cost once a
// skipCache has recorded those entries.
func (n kazooNames) first(
	ctx context.Context, h entryDir, now time.Time, free func(entry) bool,
) (best entry, next int64, err error) {
	for after := ""; ; after = layout.AfterPriority(best.prio) {
		head := entry{}
		if err := h.from(ctx, after, func(e entry) bool { head = e; return false }); err != nil || head.name == "" {
			return entry{}, next, err
		}
		if h.atHead != nil {
			h.atHead(head)
		}
		best = entry{prio: head.prio}
		if err := n.best(ctx, h, &best, &next, now.UnixMilli(), free); err != nil || best.name != "" {
			return best, 0, err
		}
	}
}

// best finds the first available entry of one priority. The caller sets that
// priority in best.prio, and the method stores the entry that it finds in
// *best.
//
// The search may come across a delayed entry that is not due yet. *next holds
// the earliest due time of such entries so far, or 0 if there is none, and the
// method updates it.
func (kazooNames) best(
	ctx context.Context, h entryDir, best *entry, next *int64, now int64, free func(entry) bool,
) error {
	prio := best.prio
	var plain, delayed entry
	err := h.from(ctx, layout.BeforePlain(prio), func(e entry) bool {
		if e.prio != prio || e.id != "" || e.due != 0 {
			return false
		}
		if !free(e) {
			return true
		}
		plain = e
		return false
	})
	if err == nil {
		plain, err = h.sooner(ctx, plain, free)
	}
	if err != nil {
		return err
	}
	err = h.from(ctx, layout.BeforeDelayed(prio), func(e entry) bool {
		switch {
		case e.prio != prio:
			return false
		case e.due > now:
			if *next == 0 || e.due < *next {
				*next = e.due
			}
			return false
		case !free(e):
			return true
		}
		delayed = e
		return false
	})
	if err == nil {
		delayed, err = h.sooner(ctx, delayed, free)
	}
	if err != nil {
		return err
	}
	named := false
	err = h.from(ctx, layout.BeforeIDs(prio), func(e entry) bool {
		named = e.prio == prio && e.id != "" && e.due == 0
		return false
	})
	if err == nil && named {
		plain, err = h.firstWithID(ctx, layout.BeforeIDs(prio), prio, plain, free)
	}
	if err != nil || plain.name == "" && delayed.name == "" {
		return err
	}
	*best, err = h.older(ctx, plain, delayed)
	return err
}

// expectListings announces the listings with which kazooNames.best searches one
// priority.
func (h entryDir) expectListings(ahead readahead.Batch, prio int) {
	ahead.Expect(
		readahead.Names(h.path, layout.BeforePlain(prio)),
		readahead.Names(h.path, layout.BeforeDelayed(prio)),
		readahead.Names(h.path, layout.BeforeIDs(prio)),
	)
}

// older returns whichever of two entries has been waiting longer. One of them
// may be the zero entry. An entry counts as waiting from the time when it both
// exists and is due.
//
// Comparing sequence numbers would be unfair: a retried job keeps its number,
// so it would overtake newer jobs on every retry.
func (h entryDir) older(ctx context.Context, plain, delayed entry) (entry, error) {
	if plain.name == "" || delayed.name == "" {
		return cmp.Or(plain, delayed), nil
	}
	var since [2]int64
	for i, e := range [...]entry{plain, delayed} {
		st, found, err := h.s.Exists(ctx, zkpath.Join(h.path, e.name))
		if !found || err != nil {
			return e, err // if e was deleted, claiming it fails, and the next scan finds another entry
		}
		since[i] = max(e.due, st.Ctime.UnixMilli())
	}
	if cmp.Or(cmp.Compare(since[1], since[0]), cmp.Compare(delayed.seq, plain.seq)) < 0 {
		return delayed, nil
	}
	return plain, nil
}

// withID returns the entries that have the given ID. It has to check the
// delayed entries one by one, because their names sort by due time rather than
// by ID.
func (kazooNames) withID(ctx context.Context, h entryDir, id string) (found []entry, err error) {
	for after := ""; ; {
		head := entry{}
		if err := h.from(ctx, after, func(e entry) bool { head = e; return false }); err != nil || head.name == "" {
			return found, err
		}
		err := h.from(ctx, layout.BeforeID(head.prio, id), func(e entry) bool {
			if e.prio != head.prio || e.id != id || e.due != 0 {
				return false
			}
			found = append(found, e)
			return true
		})
		if err == nil {
			err = h.from(ctx, layout.BeforeDelayed(head.prio), func(e entry) bool {
				if e.prio == head.prio && e.id == id {
					found = append(found, e)
				}
				return e.prio == head.prio
			})
		}
		if err != nil {
			return found, err
		}
		after = layout.AfterPriority(head.prio)
	}
}

func (kazooNames) placeDeadLetter(id string, _ time.Time) placement {
	return placement{prio: noPriority, id: id}
}

func (kazooNames) deadLetterMark(e entry) string {
	if strings.HasPrefix(e.id, deadLetterID) {
		return e.id
	}
	return ""
}

func (n kazooNames) withMark(ctx context.Context, h entryDir, mark string) ([]entry, error) {
	return n.withID(ctx, h, mark)
}

// pack returns the item unchanged, because in this layout an entry holds
// exactly one job.
func (kazooNames) pack(items ...[]byte) []byte { return items[0] }

func (kazooNames) unpack(data string) ([]string, error) { return []string{data}, nil }
