// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

// Build compiles the main package in a directory, or in one Go file, and
// returns the path of the program. The test removes it when it ends.
func Build(tb testing.TB, source string) (program string) {
	tb.Helper()
	program, err := BuildIn(tb.TempDir(), source)
	if err != nil {
		tb.Fatal(err)
	}
	return program
}

// BuildIn is [Build] for a TestMain. It puts the program into dir, and names it
// after the directory of its source.
func BuildIn(dir, source string) (program string, err error) {
	if source, err = filepath.Abs(source); err != nil {
		return "", err
	}
	// A package is built in its own directory, with the requirements of its own
	// module. A lone file is built with those of the test's module.
	workDir, target, name := source, ".", filepath.Base(source)
	if filepath.Ext(source) == ".go" {
		workDir, target, name = "", source, filepath.Base(filepath.Dir(source))
	}
	program = filepath.Join(dir, name)
	if runtime.GOOS == "windows" {
		program += ".exe"
	}
	// Linking is much quicker without symbol tables.
	cmd := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", program, target)
	cmd.Dir = workDir
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build %s: %w\n%s", source, err, out)
	}
	return program, nil
}
