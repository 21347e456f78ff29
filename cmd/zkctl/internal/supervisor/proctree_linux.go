// SPDX-License-Identifier: Apache-2.0

package supervisor

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// adoptsOrphans reports whether this process currently adopts its orphaned
// descendants. It stays false if the kernel rejects the request of
// adoptOrphans, as happens under emulators.
var adoptsOrphans bool

// adoptOrphans turns the child subreaper attribute on or off. While it is on, a
// descendant whose parent dies becomes a child of this process instead of init,
// so that the descendant can still be found and stopped.
func adoptOrphans(on bool) {
	var flag uintptr
	if on {
		flag = 1
	}
	adoptsOrphans = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, flag, 0, 0, 0) == nil && on
}

// listProcesses returns all live processes, which it reads from /proc.
func listProcesses() (table []processInfo, err error) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		return nil, err
	}
	// A process may fork and exit after /proc was listed, but before its stat
	// file is read, and its child would then be missed. So list /proc again
	// whenever a listed process turns out to have exited.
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
	// If a parent has died during the scan, its children have been reparented.
	// Read those children again to learn their new parent.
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
	// Skip to the last parenthesis. The command name before the fields is in
	// parentheses, and may contain any character.
	fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	const state, parent, threads, start = 0, 1, 17, 19
	if err != nil || len(fields) <= start {
		return p, false
	}
	p.pid, p.start = pid, fields[start]
	p.parent, _ = strconv.Atoi(fields[parent])
	// A process also has the zombie state if only its first thread has exited,
	// so treat it as alive if it has other threads.
	return p, fields[state] != "Z" || fields[threads] != "1"
}
