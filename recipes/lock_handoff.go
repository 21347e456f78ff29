// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// handoff is how a client waits for a Lock. Once woken, a waiter must know that
// nobody else is ahead, and that no crashed holder has left a grace. Those reads
// cost a client two round trips, during which nobody has the lock. So it reads
// them one handoff early: it waits for its second predecessor, and then for the
// last.
type handoff struct {
	queue     waitQueue
	gracePath string

	first   bool // all predecessors are gone, and no new one can come
	noGrace bool // there was no record of a grace when the last one went
}

// watch does for a client what waitQueue.watchPredecessor does on a member.
func (h *handoff) watch(watching context.Context, c *contender) (blocked bool, w wakeup, err error) {
	for !h.first && !blocked {
		var nearest string
		second, found, err := c.s.Preceding(watching, c.path, func(name string) bool {
			blocks := h.queue.blocks(name)
			if blocks && nearest == "" {
				nearest = name
				return false
			}
			return blocks
		})
		h.queue.afterScan(c.s.Logger())
		switch dir := zkpath.Parent(c.path); {
		case err != nil:
		case found:
			blocked, w, err = watchBlocker(watching, c.s, second.Path)
		case nearest != "":
			blocked, w, err = h.watchLast(watching, c.s, zkpath.Join(dir, nearest))
		default:
			h.first = true
		}
		if err != nil {
			return false, wakeup{}, err
		}
	}
	return blocked, w, nil
}

// watchLast watches the only predecessor, and the grace record. Events come in
// order. So if the predecessor writes a record, that event is here by the time
// its own znode is reported deleted.
func (h *handoff) watchLast(watching context.Context, s *zk.Session, last string) (bool, wakeup, error) {
	_, recorded, written, err := s.ExistsW(watching, h.gracePath)
	if err != nil {
		return false, wakeup{}, err
	}
	gone := func() { h.first, h.noGrace = true, !recorded && len(written) == 0 }
	blocked, w, err := watchBlocker(watching, s, last)
	if err == nil && !blocked {
		gone()
	}
	w.deleted = gone
	return blocked, w, err
}

// watchBlocker watches a predecessor, and reports whether it is still there.
func watchBlocker(watching context.Context, s *zk.Session, path string) (blocked bool, w wakeup, err error) {
	var st zk.Stat
	st, blocked, w.changed[0], err = s.ExistsW(watching, path)
	if blocked && st.EphemeralOwner == 0 {
		err = strayError(path)
	}
	return blocked, w, err
}
