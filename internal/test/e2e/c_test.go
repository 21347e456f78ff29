// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// compileC returns the path of the program that it makes of source.
func compileC(t *testing.T, source string) string {
	t.Helper()
	needFiles(t, "gcc", "/usr/include/zookeeper/zookeeper.h")
	program := filepath.Join(t.TempDir(), "program")
	if out, err := exec.Command("gcc", "-std=gnu11", "-Wall", "-O1", "-DTHREADED", "-o", program, source, "-lzookeeper_mt", "-lpthread").CombinedOutput(); err != nil {
		t.Fatalf("gcc: %v\n%s", err, out)
	}
	return program
}

func TestCClient(t *testing.T) {
	t.Parallel()
	program := compileC(t, "c/suite.c")
	e := open(t)
	suite(t, e, 17, "synchronous and asynchronous calls, watches, multi, ACLs, sessions taken over, kill of the leader", program, e.connect())
}
