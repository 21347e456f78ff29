// SPDX-License-Identifier: Apache-2.0

package hostmemory

import (
	"io/fs"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// Limit is how much memory the process may use. The zero value means that no limit is known.
type Limit struct {
	Bytes  int64
	Source string // a description of where the limit comes from, for messages
	Kind   Kind

	// Garbage is the percentage by which Go lets the heap grow beyond the live
	// data before it collects garbage. Normally it is the value of GOGC, capped
	// at 100. It is 0 if GOMEMLIMIT is set. It is also 0 with GOGC=off, because
	// the program then triggers collections itself.
	Garbage int64

	MachineBytes int64 // if Kind is Soft, the machine's memory and swap; 0 if unknown
}

// Kind says where a memory limit comes from.
type Kind int

// A process that reaches a Soft limit is only slowed down, whereas a process
// that reaches one of the other limits is killed.
const (
	Soft Kind = iota // GOMEMLIMIT
	Cgroup
	Machine // the machine's memory and swap
)

const machineSource = "its machine's memory with swap"

// Hard returns the limit at which the process is killed. That is l itself, or
// the machine's memory and swap if l is a Soft limit. The result's Bytes is 0
// if the limit is unknown.
func (l Limit) Hard() Limit {
	if l.Kind == Soft {
		return Limit{Bytes: l.MachineBytes, Source: machineSource, Kind: Machine}
	}
	return l
}

// Live returns how many bytes of live data fit into a heap of the given size,
// after leaving room for garbage.
func (l Limit) Live(heap int64) int64 { return heap * 100 / (100 + l.Garbage) }

// maxLimit is larger than any real memory limit, so values from here on mean
// that there is no limit. Go and cgroup v1 both represent "no limit" as a
// number near 2^63.
const maxLimit = 1 << 50

var root = os.DirFS("/")

// ownLimitFiles returns the files that may contain this process's memory limit.
// The result is computed only once, because a process stays in its cgroup, and
// the search may have to scan thousands of mounts.
var ownLimitFiles = sync.OnceValue(func() []string {
	if runtime.GOOS != "linux" {
		return nil
	}
	return limitFiles(root)
})

// Read returns the process's current memory limit. It uses the first of these
// that is set: the limit of the process's cgroup, GOMEMLIMIT, and on Linux the
// machine's memory and swap. The cgroup's limit takes precedence because the
// process is killed when it reaches that limit, whereas GOMEMLIMIT only slows
// it down.
func Read() Limit {
	gogc := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(gogc)
	s := settings{debug.SetMemoryLimit(-1), int64(gogc[0].Value.Uint64()), machineMemory()}
	return read(root, ownLimitFiles(), s)
}

// settings holds the inputs, other than the cgroup's files, from which a Limit
// is computed.
type settings struct {
	goLimit int64
	gogc    int64 // negative for GOGC=off
	machine int64 // the machine's memory and swap, or 0 if unknown
}

func read(root fs.FS, files []string, s settings) Limit {
	garbage := min(max(s.gogc, 0), 100)
	switch bytes := cgroupLimit(root, files); {
	case bytes < maxLimit && s.goLimit < maxLimit:
		return Limit{bytes, "its cgroup's limit", Cgroup, 0, 0}
	// Source mentions GOMEMLIMIT, because the operator needs to know that
	// without it, garbage can double the size of the heap.
	case bytes < maxLimit:
		return Limit{bytes, "GOMEMLIMIT is not set, and its cgroup's limit", Cgroup, garbage, 0}
	case s.goLimit < maxLimit:
		return Limit{s.goLimit, "GOMEMLIMIT", Soft, 0, s.machine}
	case s.machine > 0 && s.machine < maxLimit:
		return Limit{s.machine, "GOMEMLIMIT is not set, and " + machineSource, Machine, garbage, 0}
	}
	return Limit{}
}
