// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
)

const module = "github.com/zk/zk"

// previous is the release from which a rolling upgrade is supported.
const previous = "f6f3bef2"

var (
	seeds = flag.Int("mixed.seeds", 0, "schedules of random faults, instead of a few fixed and some fresh ones")
	only  = flag.String("mixed.run", "", "run only the matching tests of testdata")
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestBesideThePreviousRelease(t *testing.T) {
	testsize.LongOnly(t, "it compiles an earlier zk")
	out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-overlay", overlay(t, previous),
		"./testdata", fmt.Sprint("-v=", testing.Verbose()), "-run="+*only, fmt.Sprint("-seeds=", *seeds)).CombinedOutput()
	t.Logf("%s", out)
	testkit.Must(t, err)
}

// overlay returns a file that makes go see the release in testdata/released, with copies
// of testdata/member and testdata/service. Unlike a temporary module, that
// stays in go's build cache.
func overlay(t *testing.T, release string) string {
	if exec.Command("git", "cat-file", "-e", release).Run() != nil {
		testkit.Need(t, errors.New("it needs git and the checkout's history"))
	}
	dir, files := t.TempDir(), map[string]string{}
	add := func(from fs.FS, name string) {
		text, err := fs.ReadFile(from, name)
		testkit.Must(t, err)
		text = bytes.ReplaceAll(text, []byte(`"`+module), []byte(`"`+module+"/internal/test/sim/mixed/testdata/released"))
		file := filepath.Join(dir, fmt.Sprint(len(files)))
		files[filepath.Join("testdata", "released", name)] = file
		testkit.Must(t, os.WriteFile(file, text, 0o600))
	}
	packed, err := exec.Command("git", "-C", "../../../..", "archive", "--format=zip", "-0", release, "*.go", ":!*_test.go").Output()
	testkit.Must(t, err)
	source, err := zip.NewReader(bytes.NewReader(packed), int64(len(packed)))
	testkit.Must(t, err)
	for _, f := range source.File {
		if strings.HasSuffix(f.Name, ".go") {
			add(source, f.Name)
		}
	}
	for _, name := range []string{"member.go", "client.go", "state.go", "values.go", "race.go", "process/main.go"} {
		add(os.DirFS("testdata"), "member/"+name)
	}
	add(os.DirFS("testdata"), "service/main.go")
	list, err := json.Marshal(map[string]any{"Replace": files})
	testkit.Must(t, err)
	file := filepath.Join(dir, "overlay.json")
	testkit.Must(t, os.WriteFile(file, list, 0o600))
	return file
}
