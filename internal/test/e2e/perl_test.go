// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// perlModule is where ./install builds Net::ZooKeeper.
func perlModule(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "zk-e2e-perl")
	needFiles(t, "perl", filepath.Join(dir, "built"))
	return dir
}

// TestPerlClient runs Net::ZooKeeper's own tests, except the one for the C
// client's logging.
func TestPerlClient(t *testing.T) {
	t.Parallel()
	dir := perlModule(t)
	files, err := filepath.Glob(filepath.Join(dir, "t", "*.t"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has no tests: %v", dir, err)
	}
	e := open(t)
	row := inProcessSuite{t, newRow(t, 11, "its own tests: calls, ACLs, watches, threads")}
	row.row.client, row.row.version = "Net::ZooKeeper", "3.8.0"
	for _, file := range files {
		if filepath.Base(file) == "35_log.t" {
			continue
		}
		row.run(strings.TrimSuffix(filepath.Base(file), ".t"), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), bound)
			defer cancel()
			cmd := exec.CommandContext(ctx, "perl", "-Mblib", "-I.", file)
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "ZK_TEST_HOSTS="+e.connect(), "ZK_TEST_PATH=/")
			out, err := cmd.CombinedOutput()
			if err != nil || bytes.HasPrefix(out, []byte("1..0")) || bytes.Contains(out, []byte("# SKIP")) {
				t.Errorf("got %v, want the tests to pass and none to be skipped\n%s", err, out)
			}
		})
	}
}
