// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

// Build compiles a main package, and returns the path of the executable. The
// argument source is either the package's directory or a single Go file. The
// executable is deleted when the test ends.
func Build(tb testing.TB, source string) (program string) {
	tb.Helper()
	program, err := BuildIn(tb.TempDir(), source)
	if err != nil {
		tb.Fatal(err)
	}
	return program
}

// BuildIn is like [Build], but needs no testing.TB, so that TestMain can call
// it. It writes the executable into dir, and names it after the directory that
// contains the source code.
func BuildIn(dir, source string) (program string, err error) {
	if source, err = filepath.Abs(source); err != nil {
		return "", err
	}
	// A package is built in its own directory, so that it uses the dependencies
	// of its own module. A single file is built in the test's directory, and
	// uses the dependencies of the test's module.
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
