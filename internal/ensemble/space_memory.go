// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"time"

	"github.com/zk/zk/internal/hostmemory"
	"github.com/zk/zk/internal/state"
)

// A member's memory has to hold the tree twice while it installs a snapshot, and
// three times if the snapshot is in memory too (D81). The limit that follows goes
// into the budget of space.go as a size, like that of a disk.

const (
	// memoryReserve is for the runtime, the feed, the log's cache and queued writes.
	memoryReserve = 100 << 20

	// machineReserve is what the kernel and a process with an empty tree take under steady
	// writes. Unlike memoryReserve, it has nothing to spare.
	machineReserve = 70 << 20

	// minTreeMemory is what a tree may always take. GOMEMLIMIT may be far below
	// what the process can have, and a tree this small endangers hardly any.
	minTreeMemory = 32 << 20

	// restoreLoan is how much of memoryReserve a restore may use, so that two trees fit
	// which have overshot their limit.
	restoreLoan = 20 << 20

	// neutralBytes count as both size and memory of every tree. So the few znodes
	// of a new tree do not decide its limit.
	neutralBytes = 1 << 20

	// memoryEvery is how often the limit is read. A container can be resized while it runs.
	memoryEvery = 5 * time.Second
)

// memoryBudget returns what the member's memory allows. The caller holds measuring.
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
		// Nobody has chosen this limit, so it refuses only a tree that cannot live with its own garbage.
		room = s.memory.Live(s.memory.Bytes - machineReserve)
	}
	room = max(room, minTreeMemory)
	// The limit is the size at which a tree of such znodes as this one has fills the room.
	// Both figures must be of one state, because a replay changes the tree quickly.
	var size, memory int64
	s.node.machine.Read(func(st *state.State) { size, memory = st.Footprint(), st.Memory() })
	sizePerByte := float64(size+s.unmeasured.Load()+neutralBytes) / float64(memory+neutralBytes)
	b.limit = int64(float64(room) * sizePerByte)
	b.why = s.describe(s.memory)
	b.backup[treeMemory] = backupLimit{room, b.why}
	if hard := s.memory.Hard(); hard.Bytes > 0 {
		live := max(hard.Live(max(hard.Bytes-memoryReserve, copies*minTreeMemory)), room)
		b.backup[both] = backupLimit{live + hard.Live(restoreLoan), s.describe(hard)}
	}
	// With a large heap of its own, the host is killed before the tree is at warnPercent.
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
