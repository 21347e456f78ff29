// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"os/exec"
	"runtime"
	"syscall"
)

// dieWithParent configures cmd so that the kernel kills its process when the
// current process dies.
//
// Linux kills the child process when the thread that started cmd exits, even if
// the rest of the process lives on. dieWithParent therefore locks the calling
// goroutine to its thread, until the goroutine calls release.
//
// The goroutine must call the returned function release. If it exited while
// still locked, Go would terminate the thread. The kernel would then kill any
// children that other goroutines had started on that thread with dieWithParent.
func dieWithParent(cmd *exec.Cmd) (release func()) {
	runtime.LockOSThread()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	return runtime.UnlockOSThread
}
