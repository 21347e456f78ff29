// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"os"
	"os/exec"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"go.uber.org/goleak"
)

// The program runs twice in one directory, as it does for someone who tries it.
func TestProgramRunsTwice(t *testing.T) {
	program := testproc.Build(t, ".")
	dir := t.TempDir()
	for i, want := range []string{"created /runs/run-0000000000\n", "created /runs/run-0000000001\n"} {
		run := exec.Command(program)
		run.Dir = dir
		if out, err := run.CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("run %d: %v, printed %q, want %q", i, err, out, want)
		}
	}
}

// The first program in README.md is this one.
func TestReadmeShowsThisProgram(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := bytes.Cut(source, []byte("\npackage main\n"))
	if len(program) == 0 || !bytes.Contains(readme, append([]byte("```go\npackage main\n"), append(program, "```\n"...)...)) {
		t.Error("README.md does not show main.go as it is")
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
