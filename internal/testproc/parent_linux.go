// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"os/exec"
	"runtime"
	"syscall"
)

// dieWithCaller has the kernel kill cmd's process when the calling goroutine
// ends. The kernel watches the thread that starts the process, so the goroutine
// keeps its thread.
func dieWithCaller(cmd *exec.Cmd) {
	runtime.LockOSThread()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
