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

	// minTreeMemory is what a tree may always take. GOMEMLIMIT may be far below
	// what the process can have, and a tree this small endangers hardly any.
	minTreeMemory = 32 << 20

	// neutralBytes count as both size and memory of every tree. So the few znodes
	// of a new tree do not decide how large a backup may be restored into it.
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
	copies := int64(2)
	if s.node.store.InMemory {
		copies = 3
	}
	room := max((s.memory.Bytes-memoryReserve)/copies, minTreeMemory)
	// The limit is the size at which a tree of such znodes as this one has fills the room.
	// Both figures must be of one state, because a replay changes the tree quickly.
	var size, memory int64
	s.node.machine.Read(func(st *state.State) { size, memory = st.Footprint(), st.Memory() })
	sizePerByte := float64(size+s.unmeasured.Load()+neutralBytes) / float64(memory+neutralBytes)
	b.limit = int64(float64(room) * sizePerByte)
	b.why = fmt.Sprintf("the memory of %q (%s is %d MiB)", s.node.cfg.ID, s.memory.Source, s.memory.Bytes>>20)
	return b
}
