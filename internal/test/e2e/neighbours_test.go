// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A program that also uses serf and memberlist builds and runs, in both ways
// that the manual gives. Raft imports a package of go-metrics that the version
// required by memberlist v0.7 and serf v0.11 has dropped (D6).
func TestBuildsWithSerfAndMemberlist(t *testing.T) {
	const hashicorp = "github.com/hashicorp/"
	for _, way := range []struct{ name, memberlist, serf, metrics string }{
		{"older releases", "v0.6.0", "v0.10.4", ""},
		{"go-metrics replaced", "v0.7.0", "v0.11.0", "v0.5.4"},
	} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			run := func(program string, args ...string) string {
				t.Helper()
				out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
				if err != nil {
					t.Fatalf("%s %q: %v\n%s", program, args, err, out)
				}
				return string(out)
			}
			dir := t.TempDir()
			modfile, program := filepath.Join(dir, "go.mod"), filepath.Join(dir, "neighbours")
			for _, name := range []string{"go.mod", "go.sum"} {
				b, err := os.ReadFile(name)
				if err == nil {
					err = os.WriteFile(filepath.Join(dir, name), b, 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			run("go", "mod", "edit", "-require="+hashicorp+"memberlist@"+way.memberlist,
				"-require="+hashicorp+"serf@"+way.serf, modfile)
			if way.metrics != "" {
				run("go", "mod", "edit", "-replace="+hashicorp+"go-metrics="+hashicorp+"go-metrics@"+way.metrics, modfile)
			}
			run("go", "build", "-modfile="+modfile, "-mod=mod", "-buildvcs=false", "-ldflags=-s -w",
				"-o", program, "./neighbours")
			linked := run("go", "version", "-m", program)
			for _, want := range []string{"memberlist\t" + way.memberlist, "serf\t" + way.serf} {
				if !strings.Contains(linked, hashicorp+want) {
					t.Errorf("%s is not among the program's modules:\n%s", want, linked)
				}
			}
			run(program, loopback(freePort(t)), loopback(freePort(t)), loopback(freePort(t)))
		})
	}
}
