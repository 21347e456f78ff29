// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// need skips a test that lacks something that ./install installs. In CI and as
// root, where it could be installed, the test fails instead.
func need(t *testing.T, err error) {
	t.Helper()
	switch {
	case err == nil:
	case os.Getenv("CI") != "" || os.Geteuid() == 0:
		t.Fatalf("%v: run internal/test/e2e/install", err)
	default:
		t.Skipf("SKIPPED: %v: run internal/test/e2e/install as root", err)
	}
}

// needFiles requires files, or programs in PATH.
func needFiles(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err == nil {
			continue
		}
		if _, err := os.Stat(name); err != nil {
			need(t, fmt.Errorf("there is no %s", name))
		}
	}
}
