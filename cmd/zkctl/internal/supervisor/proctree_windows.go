// SPDX-License-Identifier: Apache-2.0

package supervisor

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// processTree tracks the processes that the current process starts after the
// tree was created, and all their descendants. It is implemented as a Windows
// job object that the current process has joined.
type processTree struct{ job windows.Handle }

func newProcessTree() (*processTree, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, fmt.Errorf("create a job for the command: %w", err)
	}
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	// Allow a daemon to break away from the job object.
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_BREAKAWAY_OK
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	if err == nil {
		err = windows.AssignProcessToJobObject(job, windows.CurrentProcess())
	}
	if err != nil {
		windows.CloseHandle(job)
		return nil, fmt.Errorf("join a job for the command: %w", err)
	}
	return &processTree{job}, nil
}

func (t *processTree) close() { windows.CloseHandle(t.job) }

// track does nothing on Windows, because the job object keeps track of the
// processes.
func (t *processTree) track() {}

// list returns the pids of the tree's live processes, up to the 1,024 that fit
// into one query. On Unix, the argument says whether to include daemons.
// Windows ignores the argument, because a daemon has left the job object and
// cannot be found.
func (t *processTree) list(bool) (pids []int) {
	var info struct { // JOBOBJECT_BASIC_PROCESS_ID_LIST
		assigned, listed uint32
		ids              [1024]uintptr
	}
	// The error can be ignored. After ERROR_MORE_DATA, the list is filled to
	// its capacity, and after any other error it is empty.
	windows.QueryInformationJobObject(t.job, windows.JobObjectBasicProcessIdList,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)), nil)
	for _, id := range info.ids[:info.listed] {
		if int(id) != os.Getpid() {
			pids = append(pids, int(id))
		}
	}
	return pids
}

// signalAll kills the processes regardless of the requested signal, because
// Windows has no signal that asks a process to exit.
func signalAll(pids []int, _ syscall.Signal) {
	for _, pid := range pids {
		if p, err := os.FindProcess(pid); err == nil {
			p.Kill()
			p.Release()
		}
	}
}

// waitChild returns a channel that receives the child's exit code.
func waitChild(child *os.Process) <-chan int {
	exited := make(chan int, 1)
	go func() {
		state, _ := child.Wait()
		exited <- state.ExitCode()
	}()
	return exited
}

// startWithPipe starts cmd so that it inherits the pipe r. The function args
// returns the command line, given the pipe's handle.
func startWithPipe(cmd *exec.Cmd, r *os.File, args func(fd uintptr) []string) error {
	h := syscall.Handle(r.Fd())
	if err := syscall.SetHandleInformation(h, syscall.HANDLE_FLAG_INHERIT, syscall.HANDLE_FLAG_INHERIT); err != nil {
		return err
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{AdditionalInheritedHandles: []syscall.Handle{h}}
	cmd.Args = args(uintptr(h))
	return cmd.Start()
}

// openPipe opens, in the supervisor process, the pipe that startWithPipe has
// passed to it.
func openPipe(fd uintptr) *os.File { return os.NewFile(fd, "leases") }
