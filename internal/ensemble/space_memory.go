// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"time"

	"github.com/zk/zk/internal/platform/hostmemory"
	"github.com/zk/zk/internal/state"
)

// This file derives a limit on the tree's size from the member's memory (D81).
// While a member installs a snapshot, its memory has to hold two copies of the
// tree, or three if the snapshot itself is stored in memory. The resulting
// limit is converted from memory to snapshot size, so that it fits into the
// same budget as the disk's limit (see space.go).

const (
	// memoryReserve is the memory that is set aside for the Go runtime, the
	// feed, the log's cache and queued writes.
	memoryReserve = 100 << 20

	// machineReserve replaces memoryReserve if the only limit is the machine's
	// memory. It is what the kernel and a process with an empty tree use under
	// steady writes. Unlike memoryReserve, it includes no safety margin.
	machineReserve = 70 << 20

	// minTreeMemory is the memory that the tree may always use, however low the
	// memory limit is. GOMEMLIMIT may be far below the memory that is really
	// available, and a tree this small puts hardly any process at risk.
	minTreeMemory = 32 << 20

	// restoreLoan is the part of memoryReserve that a restore may use. It lets
	// the current tree and the backup fit into memory together even if both are
	// slightly over the limit.
	restoreLoan = 20 << 20

	// neutralBytes is added to both the size and the memory of the tree when
	// their ratio is computed. Without it, the few znodes of a new tree would
	// determine the ratio, and with it the limit.
	neutralBytes = 1 << 20

	// memoryEvery is how often the memory limit is read again, because a
	// container can be resized while it runs.
	memoryEvery = 5 * time.Second
)

// memoryBudget returns the budget that follows from this member's memory limit.
// The caller must hold s.measuring.
func (s *Space) memoryBudget() budget {
	if time.Since(s.memoryRead) >= memoryEvery {
		s.memory, s.memoryRead = s.node.cfg.Memory(), time.Now()
	}
	b := noBudget
	if s.memory == (hostmemory.Limit{}) {
		return b
	}
	copies, both := int64(2), bothTrees
	if s.node.store.InMemory {
		copies, both = 3, bothTreesAndLog
	}
	room := (s.memory.Bytes - memoryReserve) / copies
	if s.memory.Kind == hostmemory.Machine {
		// No operator has set a memory limit, so the limit is the machine's
		// total memory. In this case, don't reserve room for a second copy of
		// the tree. The memory only has to hold one tree, and the garbage that
		// writes to it produce.
		room = s.memory.Live(s.memory.Bytes - machineReserve)
	}
	room = max(room, minTreeMemory)
	// Convert room, which is an amount of memory, to a limit on the tree's
	// size, using the current tree's ratio of size to memory. The size and the
	// memory are read under one lock, because the tree changes quickly while
	// the log is being replayed.
	var size, memory int64
	s.node.machine.ReadAny(func(st *state.State) { size, memory = st.Footprint(), st.Memory() })
	sizePerByte := float64(size+s.unmeasured.Load()+neutralBytes) / float64(memory+neutralBytes)
	b.limit = int64(float64(room) * sizePerByte)
	b.why = s.describe(s.memory)
	b.backup[treeMemory] = backupLimit{room, b.why}
	if hard := s.memory.Hard(); hard.Bytes > 0 {
		live := max(hard.Live(max(hard.Bytes-memoryReserve, copies*minTreeMemory)), room)
		b.backup[both] = backupLimit{live + hard.Live(restoreLoan), s.describe(hard)}
	}
	// If GOMEMLIMIT is not set, advise the operator to set it once the tree has
	// reached half of its limit. The usual warning at warnPercent of the limit
	// would come too late for a host program with a large heap of its own,
	// which would be killed before then.
	if s.memory.Garbage > 0 && memory >= room/2 {
		s.goLimitAdvice.Do(func() {
			s.node.log.Warn("the tree takes half of what the memory allows: set GOMEMLIMIT, "+
				"or Go may collect its garbage too late"+seeManual, "bytes", size, "limit", b.limit, "why", b.why)
		})
	}
	return b
}

func (s *Space) describe(l hostmemory.Limit) string {
	return fmt.Sprintf("the memory of %q (%s is %d MiB)", s.node.cfg.ID, l.Source, l.Bytes>>20)
}
