// SPDX-License-Identifier: Apache-2.0

package state

import (
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// These are the largest values that writesControl exempts from the size limit.
// maxControlBytes is more than the recipes store in the znode that pauses or
// limits a queue or a cron job. maxStatusBytes is more than they store in a
// cron job's status, excluding its error text.
const (
	maxControlBytes = 128
	maxStatusBytes  = 1 << 10
)

// writesControl reports whether o writes the znode that pauses or limits an
// existing queue, or the znode that holds the pause or the status of an
// existing cron job.
//
// Writes to these control and status znodes are exempt from the size limit,
// because an operator needs them most when the tree is full. They cannot add
// much, since each queue or cron job has only one znode of each kind.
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
