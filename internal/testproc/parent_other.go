// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package testproc

import "os/exec"

// dieWithCaller does nothing: only Linux kills a process when its parent dies.
func dieWithCaller(*exec.Cmd) {}
