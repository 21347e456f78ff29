// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"sync"

	"github.com/zk/zk/internal/wait"
)

// cutLinks has the members that this one could not reach as the leader, although
// another voter could. A transfer of leadership gets round such a link, but an
// operator still has to mend it. The zero value is ready to use.
type cutLinks struct {
	mu      sync.Mutex // guards the fields below
	ids     []string   // replaced, never changed
	watched bool       // health.watchCut runs
}

func (c *cutLinks) list() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ids
}

// noteCut records which of the members that were checked are behind a cut link.
func (h *health) noteCut(checked, cut []string) {
	c := &h.cut
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ids = union(append(without(c.ids, checked), cut...))
	if len(c.ids) > 0 && !c.watched {
		c.watched = h.node.life.Spawn(h.watchCut)
	}
}

// watchCut forgets each link once it works again, or once the member behind it is
// gone for the others too.
func (h *health) watchCut() {
	n, c := h.node, &h.cut
	for watched := true; watched && wait.Sleep(n.life.ctx, pollEvery); {
		answers, _ := h.probeAll(n.life.ctx, c.list())
		absent := h.lastUnreachable()
		over := slices.DeleteFunc(slices.Clone(c.list()), func(id string) bool {
			_, answered := answers[id]
			_, gone := absent[id]
			return !answered && n.isServer(id) && (!gone || n.leading())
		})
		c.mu.Lock()
		c.ids = without(c.ids, over)
		c.watched = len(c.ids) > 0
		watched = c.watched
		c.mu.Unlock()
	}
}

// without returns a copy of ids that has none of some.
func without(ids, some []string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(some, id) })
}
