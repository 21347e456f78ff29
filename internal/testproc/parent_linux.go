// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"os/exec"
	"runtime"
	"syscall"
)

// dieWithParent has the kernel kill cmd's process when this process dies. The
// kernel watches the thread that starts cmd, so the calling goroutine keeps its
// thread until it calls release. Without release, Go would end the thread, and
// so kill the children that other goroutines had started on it in this way.
func dieWithParent(cmd *exec.Cmd) (release func()) {
	runtime.LockOSThread()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	return runtime.UnlockOSThread
}
