// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// entry is the parsed name of an entry, which is the znode that stores a job.
type entry struct {
	name string
	prio int // noPriority if the name has no priority
	seq  int64
	due  int64  // the due time, in Unix milliseconds of the ensemble's time; 0 means no delay
	id   string // escaped, as in the name

	// created is the Czxid that the entry's znode must have. It is 0 if any
	// znode with this name will do.
	created zk.Zxid
}

// matches reports whether the znode that has e's name and the given Stat exists,
// and is the znode that e refers to.
func (e entry) matches(st zk.Stat) bool {
	return st.Czxid != 0 && (e.created == 0 || e.created == st.Czxid)
}

// keyAndID returns the order key and the ID that the job was given by Enqueue.
// Both are still escaped. An entry's name stores them as KEY,ID. An ID that was
// given to PutID never looks like such a pair, because it contains no comma
// once it is escaped.
func (e entry) keyAndID() (key, id string) {
	if !strings.HasPrefix(e.name, layout.EntryPrefix) { // a comma has no special meaning in Curator's IDs
		return "", ""
	}
	key, id = layout.SplitID(e.id)
	return layout.WithoutTenant(key), id
}

// tenant returns the job's tenant, still escaped.
func (e entry) tenant() string {
	if !strings.HasPrefix(e.name, layout.EntryPrefix) {
		return ""
	}
	return layout.TenantOf(e.id)
}

// unescape reverses kazooNames.id.
func unescape(id string) string {
	if plain, err := url.PathUnescape(id); err == nil {
		return plain
	}
	return id
}

// noPriority is the priority value of a job that was added without a priority.
const noPriority = math.MinInt

// entryDir lists and searches a queue's directory of entries through one
// session.
type entryDir struct {
	s     *zk.Session
	path  string
	names naming
	skip  *skipCache // entries that a scan can skip; may be nil

	// atHead, if not nil, is called with the first entry of each priority that a
	// search in kazoo's layout reaches, before that entry is examined.
	atHead func(entry)

	passed *int // if not nil, counts the unrelated entries that firstWithID has skipped
	// maxScan is the most entries that firstWithID scans, or 0 for no limit. If
	// firstWithID reaches the limit, the entry that it returns may not be the
	// oldest. A limit cannot be combined with a skipCache, so the skip field
	// must be nil if maxScan is set.
	maxScan int
}

// from iterates over the entries in name order, starting after the given name,
// and calls fn for each until fn returns false. If h has a skipCache, the
// iteration omits each entry that an earlier scan has skipped, unless the entry
// has changed since then.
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
		if fault.NoNode(err) {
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

// numbered calls fn for each entry until fn returns false. It visits the
// entries in the order of their sequence numbers rather than their names.
func (h entryDir) numbered(ctx context.Context, fn func(entry) bool) error {
	return call.ForEachSequential(ctx, h.s, h.path, func(z zk.Znode) bool {
		e, ok := h.names.parse(zkpath.Base(z.Path))
		return !ok || fn(e)
	})
}

// withSeq returns the entry that has the given sequence number, and its znode.
// If there is none, the entry's name is empty.
func (h entryDir) withSeq(ctx context.Context, seq int64) (found entry, read zk.Znode, err error) {
	// A name that consists of only the number sorts just before the entry.
	err = call.ForEachSequentialAfter(ctx, h.s, h.path, fmt.Sprintf("%010d", seq), func(z zk.Znode) bool {
		if e, ok := h.names.parse(zkpath.Base(z.Path)); ok && e.seq == seq {
			found, read = e, z
		}
		return false
	})
	return found, read, err
}

// hasIDAt reports whether e has an ID, has priority prio, and has no delay.
func (e entry) hasIDAt(prio int) bool { return e.id != "" && e.prio == prio && e.due == 0 }

// firstWithID returns the oldest available entry of priority prio that has an
// ID and no delay. An entry is available if the free function returns true for
// it. The best argument is the caller's candidate so far, and firstWithID
// returns that candidate instead if it is older.
//
// The names of entries with an ID sort by ID rather than by age. To find the
// oldest, firstWithID therefore has to scan all entries in sequence order. The
// run argument says where the entries with an ID begin in name order: it is a
// string that sorts just before their names.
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
	err := call.ForEachSequentialAfter(ctx, h.s, h.path, after, func(z zk.Znode) bool {
		scanned++
		if scanned == h.maxScan {
			return false
		}
		name := zkpath.Base(z.Path)
		e, ok := h.names.parse(name)
		// The scan is meant to be in sequence order, but a Curator entry with a
		// priority may appear out of order, because nothing in its name
		// separates the priority's digits from the sequence number. Skip such
		// an entry, so that it cannot end the scan early.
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

// sampleWithID is an approximation of firstWithID that considers only the first
// h.maxScan entries whose names sort after run.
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

// sooner makes up for the fact that names sort in the wrong order once sequence
// numbers have more than ten digits. The caller passes e, the first available
// entry in name order. sooner considers e and the available entries that have
// the same name apart from the sequence number, and returns the one with the
// lowest number.
//
// While all sequence numbers have ten digits, sooner returns e itself. Once the
// numbers have grown longer, an older entry with fewer digits can sort after e
// by name. There are few such entries and they are soon consumed, so a linear
// scan is enough to find them.
func (h entryDir) sooner(ctx context.Context, e entry, free func(entry) bool) (entry, error) {
	shorter := int64(1e10) // the lowest number that has as many digits as e.seq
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
