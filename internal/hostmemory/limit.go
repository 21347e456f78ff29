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
	Source string // what sets it, for people
	Kind   Kind

	// Garbage is by how many percent Go lets the heap outgrow what is in use, up to 100.
	// It is 0 with GOMEMLIMIT, and with GOGC=off, where the program collects by itself.
	Garbage int64

	MachineBytes int64 // behind a Soft limit; 0 if unknown
}

// Kind is what sets a limit.
type Kind int

// The process is only slowed down at a Soft limit. At the others it is killed.
const (
	Soft Kind = iota // GOMEMLIMIT
	Cgroup
	Machine // its memory and swap
)

const machineSource = "its machine's memory with swap"

// Hard returns the limit at which the process is killed. Its Bytes are 0 if that is unknown.
func (l Limit) Hard() Limit {
	if l.Kind == Soft {
		return Limit{Bytes: l.MachineBytes, Source: machineSource, Kind: Machine}
	}
	return l
}

// Live returns how much of a heap of so many bytes can be in use.
func (l Limit) Live(heap int64) int64 { return heap * 100 / (100 + l.Garbage) }

// maxLimit is above every real limit. Go and cgroup v1 write "no limit" as a number near 2^63.
const maxLimit = 1 << 50

var root = os.DirFS("/")

// ownLimitFiles looks only once: a process stays in its cgroup, and a host may have thousands of mounts.
var ownLimitFiles = sync.OnceValue(func() []string {
	if runtime.GOOS != "linux" {
		return nil
	}
	return limitFiles(root)
})

// Read returns the present limit of the process's cgroup, or else GOMEMLIMIT, or else on
// Linux the machine's memory and swap. The cgroup comes first, because the process is
// killed at that limit, and only slowed down at GOMEMLIMIT.
func Read() Limit {
	gogc := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(gogc)
	s := settings{debug.SetMemoryLimit(-1), int64(gogc[0].Value.Uint64()), machineMemory()}
	return read(root, ownLimitFiles(), s)
}

// settings are what counts besides the cgroup.
type settings struct {
	goLimit int64
	gogc    int64 // negative for off
	machine int64 // 0 if unknown
}

func read(root fs.FS, files []string, s settings) Limit {
	garbage := min(max(s.gogc, 0), 100)
	switch bytes := cgroupLimit(root, files); {
	case bytes < maxLimit && s.goLimit < maxLimit:
		return Limit{bytes, "its cgroup's limit", Cgroup, 0, 0}
	case bytes < maxLimit: // the operator must learn that garbage can double the heap
		return Limit{bytes, "GOMEMLIMIT is not set, and its cgroup's limit", Cgroup, garbage, 0}
	case s.goLimit < maxLimit:
		return Limit{s.goLimit, "GOMEMLIMIT", Soft, 0, s.machine}
	case s.machine > 0 && s.machine < maxLimit:
		return Limit{s.machine, "GOMEMLIMIT is not set, and " + machineSource, Machine, garbage, 0}
	}
	return Limit{}
}
