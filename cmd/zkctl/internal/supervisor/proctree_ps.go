// SPDX-License-Identifier: Apache-2.0

//go:build unix && !linux

package supervisor

import (
	"os/exec"
	"strconv"
	"strings"
)

// adoptsOrphans is false on these systems, because they reparent orphaned
// processes to init. A processTree therefore has to remember the descendants
// that it has seen.
const adoptsOrphans = false

func adoptOrphans(bool) {}

// listProcesses returns all live processes, which it gets by running ps.
func listProcesses() (table []processInfo, err error) {
	ps := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "lstart=")
	out, err := ps.Output()
	if len(out) == 0 { // if there is output, err may only mean that waitChild has reaped ps
		return nil, err
	}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[2][0] == 'Z' {
			continue
		}
		p := processInfo{start: strings.Join(fields[3:], " ")}
		p.pid, _ = strconv.Atoi(fields[0])
		p.parent, _ = strconv.Atoi(fields[1])
		if p.pid > 0 && p.pid != ps.Process.Pid {
			table = append(table, p)
		}
	}
	return table, nil
}
