// SPDX-License-Identifier: Apache-2.0

package supervisor

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// adoptsOrphans is true unless the kernel has refused it, as emulators do.
var adoptsOrphans bool

// adoptOrphans makes this process, and not init, the parent of descendants
// whose parent dies.
func adoptOrphans(on bool) {
	var flag uintptr
	if on {
		flag = 1
	}
	adoptsOrphans = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, flag, 0, 0, 0) == nil && on
}

// listProcesses reads the processes that are alive from /proc.
func listProcesses() (table []processInfo, err error) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		return nil, err
	}
	// A process may fork and exit between the listing and the reading of its
	// file. Another listing then shows its child.
	seen := map[int]bool{}
	for range 10 {
		entries, err := os.ReadDir("/proc")
		if err != nil {
			return nil, err
		}
		settled := true
		for _, e := range entries {
			pid, err := strconv.Atoi(e.Name())
			if err != nil || seen[pid] {
				continue
			}
			seen[pid] = true
			if p, alive := readProcess(pid); alive {
				table = append(table, p)
			} else {
				settled = false
			}
		}
		if settled {
			break
		}
	}
	// A parent that has died during the scan has passed its children on.
	alive := map[int]bool{0: true}
	for _, p := range table {
		alive[p.pid] = true
	}
	for i, p := range table {
		if !alive[p.parent] {
			if now, ok := readProcess(p.pid); ok {
				table[i] = now
			}
		}
	}
	return table, nil
}

// readProcess reads /proc/PID/stat, which proc_pid_stat(5) describes.
func readProcess(pid int) (p processInfo, alive bool) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	// The name before the fields is in parentheses, and may contain anything.
	fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	const state, parent, threads, start = 0, 1, 17, 19
	if err != nil || len(fields) <= start {
		return p, false
	}
	p.pid, p.start = pid, fields[start]
	p.parent, _ = strconv.Atoi(fields[parent])
	// A process also shows as a zombie when only its first thread has ended.
	return p, fields[state] != "Z" || fields[threads] != "1"
}
