// SPDX-License-Identifier: Apache-2.0

package state

import (
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// These are more than the recipes store in a control, and in a schedule's status without its error.
const (
	maxControlBytes = 128
	maxStatusBytes  = 1 << 10
)

// writesControl reports whether o stores the pause or the limit of an existing queue, or
// the pause or the status of an existing schedule. An operator needs those most in a full
// tree, so they count as no growth. Each queue or schedule has only one of each.
func (s *State) writesControl(o *Op) bool {
	if o.Kind != Create && o.Kind != Set || o.Mode&Sequential != 0 {
		return false
	}
	dir, name := zkpath.Split(o.Path)
	has := func(child string) bool { return s.Find(zkpath.Join(dir, child)) != nil }
	switch name {
	case layout.QueueLimit:
		return len(o.Data) <= maxControlBytes && (has(layout.QueueEntries) || has(layout.QueueWaiters))
	case layout.CronControl:
		return len(o.Data) <= maxControlBytes && has(layout.CronStatus)
	case layout.CronStatus:
		return len(o.Data) <= maxStatusBytes && has(layout.CronStatus)
	}
	return false
}
