// SPDX-License-Identifier: Apache-2.0

//go:build unix

package supervisor

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// processInfo is a row of the system's process table.
type processInfo struct {
	pid, parent int
	start       string // the start time, which distinguishes it from a later process with the same pid
}

// processTree tracks the processes that the current process starts after the
// tree was created, and all their descendants.
type processTree struct {
	// older maps the pid of each descendant that predates the tree to its start
	// time. These processes are not part of the tree.
	older map[int]string

	// known holds the processes that were in the tree at the last scan, as a
	// map from pid to start time. It lets the next scan find a process even if
	// its parent has died since.
	known map[int]string
}

func newProcessTree() (*processTree, error) {
	if _, err := listProcesses(); err != nil {
		return nil, fmt.Errorf("list processes, to stop the command if the lock is lost: %w", err)
	}
	adoptOrphans(true)
	t := &processTree{}
	t.list(true)
	t.older, t.known = t.known, nil
	return t, nil
}

func (t *processTree) close() { adoptOrphans(false) }

// track records the current descendants, so that they can still be found if
// their parent dies. This is needed only if the current process cannot adopt
// orphans.
func (t *processTree) track() {
	if !adoptsOrphans {
		t.list(true)
	}
}

// list returns the pids of the tree's live processes, parents first. Its
// argument says whether to include daemons. A daemon is a process in a
// different Unix session than the current process.
func (t *processTree) list(daemons bool) (pids []int) {
	table, err := listProcesses()
	if err != nil { // fall back to the processes that were seen last
		for pid, start := range t.known {
			if syscall.Kill(pid, 0) != syscall.ESRCH {
				table = append(table, processInfo{pid: pid, start: start})
			}
		}
	}
	children := map[int][]processInfo{}
	for _, p := range table {
		children[p.parent] = append(children[p.parent], p)
	}
	found := map[int]string{}
	session, _ := unix.Getsid(0)
	var visit func(p processInfo)
	visit = func(p processInfo) {
		if found[p.pid] != "" || t.older[p.pid] == p.start {
			return
		}
		found[p.pid] = p.start
		if s, err := unix.Getsid(p.pid); daemons || err != nil || s == session {
			pids = append(pids, p.pid)
		}
		for _, child := range children[p.pid] {
			visit(child)
		}
	}
	for _, p := range children[os.Getpid()] {
		visit(p)
	}
	for _, p := range table {
		if t.known[p.pid] == p.start {
			visit(p)
		}
	}
	t.known = found
	return pids
}

func signalAll(pids []int, s syscall.Signal) {
	for _, pid := range pids {
		syscall.Kill(pid, s) // ignore errors, since the process may have exited already
	}
}

// waitChild returns a channel that receives the child's exit code, or -1 if a
// signal has killed the child. It also reaps the orphans that the current
// process has adopted.
func waitChild(child *os.Process) <-chan int {
	exited := make(chan int, 1)
	go func() {
		for want := child.Pid; ; {
			var status syscall.WaitStatus
			switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
			case err == syscall.EINTR:
			case err != nil:
				return
			case pid == want:
				want = 0
				exited <- status.ExitStatus()
			}
		}
	}()
	return exited
}

// startWithPipe starts cmd so that it inherits the pipe r. The function args
// returns the command line, given the pipe's file descriptor.
//
// It does not use Cmd.ExtraFiles, which would put the pipe on descriptor 3. The
// user's shell may have opened descriptor 3 for the command.
func startWithPipe(cmd *exec.Cmd, r *os.File, args func(fd uintptr) []string) error {
	fd, err := syscall.Dup(int(r.Fd())) // unlike r, the duplicate stays open across exec
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	cmd.Args = args(uintptr(fd))
	return cmd.Start()
}

// openPipe opens, in the supervisor process, the pipe that startWithPipe has
// passed to it.
func openPipe(fd uintptr) *os.File {
	syscall.CloseOnExec(int(fd))
	return os.NewFile(fd, "leases")
}
