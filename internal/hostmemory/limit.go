// SPDX-License-Identifier: Apache-2.0

package hostmemory

import (
	"io/fs"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// Limit is how much memory the process may use. The zero value means that no limit is known.
type Limit struct {
	Bytes  int64
	Source string // what sets it, for people
}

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

// Read returns the present limit of the process's cgroup, or else GOMEMLIMIT. The cgroup
// comes first, because the process is killed at that limit, and only slowed down at the other.
func Read() Limit { return read(root, ownLimitFiles(), debug.SetMemoryLimit(-1)) }

func read(root fs.FS, files []string, goLimit int64) Limit {
	if bytes := cgroupLimit(root, files); bytes < maxLimit {
		return Limit{bytes, "its cgroup's limit"}
	}
	if goLimit < maxLimit {
		return Limit{goLimit, "GOMEMLIMIT"}
	}
	return Limit{}
}
