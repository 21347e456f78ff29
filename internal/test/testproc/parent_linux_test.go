// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"os/exec"
	"syscall"
	"testing"
)

// Other libraries, such as the browser's driver, also tie their children to the
// thread that happens to start them. Launch must not end that thread.
func TestChildrenOfOthersSurvive(t *testing.T) {
	var others []*exec.Cmd
	for range 20 {
		other := exec.Command("sleep", "600")
		other.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := other.Start(); err != nil {
			t.Fatal(err)
		}
		others = append(others, other)
		Run(t, exec.Command("true"))
	}
	for _, other := range others {
		other.Process.Signal(syscall.SIGTERM)
		other.Wait()
		if got := other.ProcessState.Sys().(syscall.WaitStatus).Signal(); got != syscall.SIGTERM {
			t.Errorf("another library's child has exited: %v, want %v", got, syscall.SIGTERM)
		}
	}
}
