// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"math"
	"net/url"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// entry is what an entry's name says.
type entry struct {
	name string
	prio int // noPriority where its name has none
	seq  int64
	due  int64  // ms of the ensemble's time; 0: at once
	id   string // escaped, as in the name
}

// keyAndID returns the order key and the id that Enqueue has given a job, still
// escaped. In a name they are KEY,ID. An id of PutID has no comma.
func (e entry) keyAndID() (key, id string) {
	if !strings.HasPrefix(e.name, layout.EntryPrefix) { // in Curator's ids a comma means nothing
		return "", ""
	}
	return layout.SplitID(e.id)
}

// unescape reverses kazooNames.id.
func unescape(id string) string {
	if plain, err := url.PathUnescape(id); err == nil {
		return plain
	}
	return id
}

// noPriority stands for the priority of a job that was put without one.
const noPriority = math.MinInt

// entryDir is the directory of entries as a session sees it.
type entryDir struct {
	s     *zk.Session
	path  string
	names queueLayout
	skip  *skipCache // entries that need not be looked at; nil: none

	passed *int // if not nil, counts the entries that firstWithID has passed over
	// maxScan, unless it is 0, bounds the scans of firstWithID, whose result
	// may then not be the first. If it is set, skip must be nil.
	maxScan int
}

// from yields the entries whose names follow after, in the order of their
// names.
func (h entryDir) from(ctx context.Context, after string, fn func(entry) bool) error {
	begin := after
	if h.skip != nil && h.skip.upto[begin] != "" {
		after = h.skip.upto[begin]
		for name := h.skip.popDirty(begin, after); name != ""; name = h.skip.popDirty(begin, after) {
			_, there, err := h.s.Exists(ctx, zkpath.Join(h.path, name))
			if err != nil {
				return err
			}
			if e, ok := h.names.parse(name); ok && there && !fn(e) {
				h.skip.recordChange(name, true)
				return nil
			}
		}
	}
	for name, err := range h.s.ChildrenSeq(ctx, h.path, after) {
		if noNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if e, ok := h.names.parse(name); ok && !fn(e) {
			return nil
		}
		if h.skip != nil {
			h.skip.upto[begin] = name
		}
	}
	return nil
}

// numbered yields the entries in the order of their sequence numbers, and not of
// their names.
func (h entryDir) numbered(ctx context.Context, fn func(entry) bool) error {
	return forEachSequential(ctx, h.s, h.path, func(z zk.Znode) bool {
		e, ok := h.names.parse(zkpath.Base(z.Path))
		return !ok || fn(e)
	})
}

// hasIDAt reports whether e has an id, no delay, and priority prio.
func (e entry) hasIDAt(prio int) bool { return e.id != "" && e.prio == prio && e.due == 0 }

// firstWithID returns the first free entry with an id at priority prio, or best
// if that is earlier. Such names sort by id, so it scans all entries by
// sequence number. run sorts just before those names.
func (h entryDir) firstWithID(
	ctx context.Context, run string, prio int, best entry, free func(entry) bool,
) (entry, error) {
	after, scanned := "", 0
	if h.skip != nil {
		after = h.skip.ids[prio]
		for e := h.skip.popDirtyID(h.names, prio); e.name != ""; e = h.skip.popDirtyID(h.names, prio) {
			_, there, err := h.s.Exists(ctx, zkpath.Join(h.path, e.name))
			if err != nil {
				return best, err
			}
			sooner := best.name == "" || e.seq < best.seq
			if !there || sooner && !free(e) {
				continue
			}
			h.skip.recordChange(e.name, true)
			if sooner {
				best = e
			}
			return best, nil
		}
	}
	err := forEachSequentialAfter(ctx, h.s, h.path, after, func(z zk.Znode) bool {
		scanned++
		if scanned == h.maxScan {
			return false
		}
		name := zkpath.Base(z.Path)
		e, ok := h.names.parse(name)
		// In Curator's names the digits of a priority run into the sequence
		// number, so such an entry may be listed out of order. It must not end
		// the scan.
		if prio == noPriority && e.prio != prio {
			return true
		}
		if ok && best.name != "" && e.seq >= best.seq {
			return false
		}
		if ok && e.hasIDAt(prio) && free(e) {
			best = e
			return false
		}
		if h.skip != nil {
			h.skip.ids[prio] = name
		}
		if h.passed != nil && !e.hasIDAt(prio) {
			*h.passed++
		}
		return true
	})
	if err == nil && h.maxScan > 0 && scanned == h.maxScan {
		return h.sampleWithID(ctx, run, prio, best, free)
	}
	return best, err
}

// sampleWithID is firstWithID among the first maxScan names of the run.
func (h entryDir) sampleWithID(
	ctx context.Context, run string, prio int, best entry, free func(entry) bool,
) (entry, error) {
	left := h.maxScan
	err := h.from(ctx, run, func(e entry) bool {
		if !e.hasIDAt(prio) {
			return false
		}
		if (best.name == "" || e.seq < best.seq) && free(e) {
			best = e
		}
		left--
		return left > 0
	})
	return best, err
}

// sooner returns the first free entry among e and those whose names differ from
// e's only in the number. e is the first by name, and so has the lowest number
// while all numbers have ten digits. Beyond that, an entry with fewer digits
// sorts later but goes first. Such entries are few and soon consumed, so a
// linear scan finds them.
func (h entryDir) sooner(ctx context.Context, e entry, free func(entry) bool) (entry, error) {
	shorter := int64(1e10) // the lowest number with as many digits as e's
	if e.seq < shorter {
		return e, nil
	}
	digits := len("10000000000")
	for ; shorter <= e.seq/10; shorter *= 10 {
		digits++
	}
	stem := e.name[:len(e.name)-digits]
	best := e
	err := h.numbered(ctx, func(o entry) bool {
		if o.seq >= shorter {
			return false
		}
		if number, ok := strings.CutPrefix(o.name, stem); ok && layout.AllDigits(number) && free(o) {
			best = o
			return false
		}
		return true
	})
	return best, err
}
