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
	start       string // tells it from a later process with the same pid
}

// processTree finds the processes that this one starts from now on, and all
// their descendants.
type processTree struct {
	older map[int]string // start by pid: descendants from before, which do not count
	known map[int]string // start by pid: still in the tree when their parent dies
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

// track notes the descendants, on systems that let orphans leave the tree.
func (t *processTree) track() {
	if !adoptsOrphans {
		t.list(true)
	}
}

// list returns the pids that are alive, parents first. Daemons, which are in
// another session than this process, are included on request.
func (t *processTree) list(daemons bool) (pids []int) {
	table, err := listProcesses()
	if err != nil { // use what was seen last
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
		syscall.Kill(pid, s) // it may have ended meanwhile
	}
}

// waitChild delivers the child's exit code, -1 after a signal. It also reaps
// the orphans that this process has adopted.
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

// startWithPipe starts cmd with r open in it. It avoids Cmd.ExtraFiles, which
// would replace a descriptor 3 that the caller's shell meant for the command.
func startWithPipe(cmd *exec.Cmd, r *os.File, args func(fd uintptr) []string) error {
	fd, err := syscall.Dup(int(r.Fd())) // the copy stays open across exec
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	cmd.Args = args(uintptr(fd))
	return cmd.Start()
}

// openPipe is the other half of startWithPipe.
func openPipe(fd uintptr) *os.File {
	syscall.CloseOnExec(int(fd))
	return os.NewFile(fd, "leases")
}
