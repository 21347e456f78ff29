// SPDX-License-Identifier: Apache-2.0

package state

import (
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// maxControlBytes is more than the recipes store in a control.
const maxControlBytes = 128

// writesControl reports whether o stores the pause or the limit of an existing queue,
// or the pause of an existing schedule. An operator needs those most in a full tree,
// so they count as no growth. Each queue or schedule has only one.
func (s *State) writesControl(o *Op) bool {
	if o.Kind != Create && o.Kind != Set || o.Mode&Sequential != 0 || len(o.Data) > maxControlBytes {
		return false
	}
	dir, name := zkpath.Split(o.Path)
	has := func(child string) bool { return s.Find(zkpath.Join(dir, child)) != nil }
	switch name {
	case layout.QueueLimit:
		return has(layout.QueueEntries) || has(layout.QueueWaiters)
	case layout.CronControl:
		return has(layout.CronStatus)
	}
	return false
}
