// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/zk/zk/internal/testproc"
	"github.com/zk/zk/internal/testsize"
)

// build compiles the program on a page, from "package main" on, that contains
// part.
func build(t *testing.T, page, part string, instead ...string) string {
	t.Helper()
	for _, b := range blocks(t) {
		if b.page != page || !strings.HasPrefix(b.text, "package main\n") || !strings.Contains(b.text, part) {
			continue
		}
		source := filepath.Join(t.TempDir(), "main.go")
		must(t, os.WriteFile(source, []byte(strings.NewReplacer(instead...).Replace(b.text)), 0o600))
		return testproc.Build(t, source)
	}
	t.Fatalf("%s has no program with %s", page, part)
	return ""
}

// Every program in the guides compiles as shown. The tutorial's has several
// files, and tests of its own.
func TestProgramsAreBuilt(t *testing.T) {
	testsize.LongOnly(t, "it links every program")
	t.Parallel()
	programs := 0
	for _, b := range blocks(t) {
		if strings.HasPrefix(b.text, "package main\n") && b.language == "go" && b.page != tutorial {
			build(t, b.page, b.text)
			programs++
		}
	}
	if programs < 4 {
		t.Errorf("there are %d programs, want at least 4", programs)
	}
}

// The job in README.md runs on one of three instances, and moves to another
// when that one stops.
func TestReadmeJobFailsOver(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux routes all of 127.0.0.0/8 by default")
	}
	testsize.LongOnly(t, "it starts three processes")
	t.Parallel()
	own := ownNet + "1:"
	program := build(t, "README.md", "recipes.NewLock", "127.0.0.1:", own)
	dir := t.TempDir()
	running := map[string]*testproc.Process{}
	for _, id := range []string{"7001", "7002", "7003"} {
		cmd := exec.Command(program, "-port", id)
		cmd.Dir = dir
		running[id] = testproc.Start(t, cmd)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*testproc.Timeout)
	defer cancel()
	for len(running) > 1 { // the last one has no quorum
		var id string
		anyOne := slices.Collect(maps.Values(running))[0]
		must(t, anyOne.Await(ctx, func() bool {
			for id = range running {
				if running[id].Stdout() != "" {
					return true
				}
			}
			return false
		}))
		if line := running[id].Line(t); line != id+" runs the job" {
			t.Fatalf("%s says %q, while %d run; want %q", id, line, len(running), id+" runs the job")
		}
		if code := running[id].Stop(t, syscall.SIGTERM); code != 0 {
			t.Fatalf("%s: exit code %d, want 0", id, code)
		}
		delete(running, id)
	}
}
