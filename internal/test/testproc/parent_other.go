// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package testproc

import "os/exec"

// dieWithParent does nothing on this platform, because only Linux can kill a
// process when its parent dies.
func dieWithParent(*exec.Cmd) (release func()) { return func() {} }
