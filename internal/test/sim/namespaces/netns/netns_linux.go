// SPDX-License-Identifier: Apache-2.0

package netns

import (
	"fmt"
	"os/exec"
	"syscall"

	"github.com/zk/zk/internal/test/testproc"
)

// Namespace is an unnamed network namespace, which a helper process keeps
// alive. Because the namespace has no name, the kernel removes it and its
// network interfaces when its last process exits, even if the test is killed.
type Namespace struct{ holder *testproc.Process }

// New creates a network namespace in which no network interface is up.
func New() (Namespace, error) {
	cmd := exec.Command("cat") // blocks on its input, and so keeps the namespace alive
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := testproc.Launch(cmd)
	return Namespace{holder}, err
}

// Close ends the process that keeps the namespace alive.
func (ns Namespace) Close() { ns.holder.Kill() }

// ID returns the ID of the process that keeps the namespace alive. Pass it
// after the keyword "netns" to name the namespace in an iproute2 command.
func (ns Namespace) ID() int { return ns.holder.Pid() }

// Enter returns a command that runs cmd in the namespace.
func (ns Namespace) Enter(cmd *exec.Cmd) *exec.Cmd {
	inside := exec.Command("nsenter", append([]string{"-n", "-t", fmt.Sprint(ns.ID())}, cmd.Args...)...)
	inside.Env = cmd.Env
	return inside
}

// Script returns a command that runs a shell script in the namespace.
func (ns Namespace) Script(format string, args ...any) *exec.Cmd {
	return ns.Enter(exec.Command("sh", "-ec", fmt.Sprintf(format, args...)))
}
