// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// The edited text is written, unless the znode has changed meanwhile. Then the
// text is kept in a file.
func TestEditWritesUnlessZnodeChanged(t *testing.T) {
	_, addr := serve(t)
	t.Setenv("ZK_SERVERS", addr)
	t.Setenv("VISUAL", "")
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("ZKCTL", program)
	editor := func(script string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "an editor")
		must(t, os.WriteFile(file, []byte("#!/bin/sh\n"+script+"\n"), 0o700))
		t.Setenv("EDITOR", "sh '"+file+"'")
	}
	left := func() int {
		files, err := os.ReadDir(os.Getenv("TMPDIR"))
		must(t, err)
		return len(files)
	}
	zkctl(t, "", "create", "/a", "color=red").want(t, 0, "/a\n")
	editor(`grep -q red "$1" && echo color=blue > "$1"`)
	zkctl(t, "", "edit", "/a").want(t, 0, "")
	zkctl(t, "", "get", "-o", "raw", "/a").want(t, 0, "color=blue")
	editor("true")
	if r := zkctl(t, "", "edit", "/a"); r.code != 0 || !strings.Contains(r.err, "nothing was changed") {
		t.Errorf("got %+v, want success, and a note that nothing was changed", r)
	}
	editor("exit 1")
	zkctl(t, "", "edit", "/a").want(t, exit.Usage, "")
	if !strings.Contains(zkctl(t, "", "stat", "/a").out, "dataVersion = 1\n") || left() != 0 {
		t.Errorf("something was written, or %d files are left", left())
	}
	editor(`"$ZKCTL" set /a color=green; echo color=black > "$1"`)
	r := zkctl(t, "", "edit", "/a")
	r.want(t, exit.BadVersion, "")
	kept := regexp.MustCompile(`your text is in (\S+)`).FindStringSubmatch(r.err)
	if kept == nil {
		t.Fatalf("it does not say where the text is: %s", r.err)
	}
	if text, err := os.ReadFile(kept[1]); err != nil || string(text) != "color=black\n" {
		t.Errorf("got %q, %v, want the edited text", text, err)
	}
	zkctl(t, "", "get", "/a").want(t, 0, "color=green\n")
	zkctl(t, "", "edit", "/none").want(t, exit.NoNode, "")
}
