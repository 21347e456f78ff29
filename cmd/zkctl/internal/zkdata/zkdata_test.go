// SPDX-License-Identifier: Apache-2.0

package zkdata

import (
	"archive/zip"
	"bytes"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/backup"
)

// storedSample holds the files of an Apache ZooKeeper 3.8, and the output of
// zkctl export for it. TestMigrateReadsZooKeeperFiles in package cli writes it
// with -update.
const storedSample = "testdata/zookeeper.zip"

// stoppedSample unpacks the sample, and returns the data directory and the
// server's export.
func stoppedSample(t testing.TB) (dir, said string) {
	t.Helper()
	z, err := zip.OpenReader(storedSample)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	dir = t.TempDir()
	if err := os.CopyFS(dir, z); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(dir, "export"))
	if err != nil {
		t.Fatal(err)
	}
	return dir, string(b)
}

// notes collects what a reader reports.
type notes struct{ strings.Builder }

func (n *notes) Progress(string)                  {}
func (n *notes) Notef(format string, args ...any) { fmt.Fprintf(n, format+"\n", args...) }

// stoppedExport returns what export would print for a server with these files.
func stoppedExport(dir string) (text, warnings string, err error) {
	var out bytes.Buffer
	var errOut notes
	tree, err := Load([]string{dir}, &errOut)
	if err != nil {
		return "", errOut.String(), err
	}
	list, err := tree.Records("/")
	if err != nil {
		return "", errOut.String(), err
	}
	for _, r := range list {
		r.Container, r.TTL = false, 0
	}
	err = backup.Export(&out, list)
	return out.String(), errOut.String(), err
}

// A real server's files yield the tree that it served. An error names the
// damaged file. A damaged snapshot loses nothing if there is an older one and
// the log since then.
func TestFilesYieldServersTree(t *testing.T) {
	dir, said := stoppedSample(t)
	if got, warnings, err := stoppedExport(dir); got != said || warnings != "" || err != nil {
		t.Fatalf("%s%v, there is\n%s\ninstead of\n%s", warnings, err, got, said)
	}
	snapshots, err := listFiles([]string{dir}, "snapshot")
	must(t, err)
	logs, err := listFiles([]string{dir}, "log")
	must(t, err)
	if len(snapshots) < 3 || len(logs) < 3 {
		t.Fatalf("snapshots %v and logs %v, want at least 3 of each in the sample", snapshots, logs)
	}
	with := func(f storedFile, change func([]byte) []byte, check func(got, warnings string, err error)) {
		t.Helper()
		whole, err := os.ReadFile(f.path)
		must(t, err)
		must(t, os.WriteFile(f.path, change(bytes.Clone(whole)), 0o600))
		check(stoppedExport(dir))
		must(t, os.WriteFile(f.path, whole, 0o600))
	}
	r := rand.New(rand.NewSource(1))
	for range 15 {
		newest := snapshots[len(snapshots)-1]
		for _, change := range []func([]byte) []byte{
			func(b []byte) []byte { b[r.Intn(len(b)-60)] ^= 1 << r.Intn(8); return b }, // the end is never read
			func(b []byte) []byte { return b[:r.Intn(len(b)-60)] },
		} {
			with(newest, change, func(got, warnings string, err error) {
				if got != said || !strings.Contains(warnings, newest.path) || err != nil {
					t.Errorf("a damaged snapshot: %s%v, want the whole tree and a warning about %s", warnings, err, newest.path)
				}
			})
		}
		last := logs[len(logs)-1]
		with(last, func(b []byte) []byte {
			used := len(bytes.TrimRight(b, "\x00"))
			b[16+r.Intn(used-17)] ^= 1 << r.Intn(8)
			return b
		}, func(got, _ string, err error) {
			if got == said || err == nil || !strings.Contains(err.Error(), last.path) {
				t.Errorf("a damaged log: %v, want an incomplete tree and an error that names %s", err, last.path)
			}
		})
	}
	with(logs[len(logs)-1], func(b []byte) []byte { return b[:len(bytes.TrimRight(b, "\x00"))-5] }, func(_, _ string, err error) {
		if err == nil || !strings.Contains(err.Error(), "was it copied completely?") {
			t.Errorf("a truncated log: %v, want \"was it copied completely?\"", err)
		}
	})
	must(t, os.Remove(logs[len(logs)-2].path))
	must(t, os.Remove(snapshots[len(snapshots)-1].path))
	if _, _, err := stoppedExport(dir); err == nil || !strings.Contains(err.Error(), "are missing") {
		t.Errorf("without a part of the log: %v, want \"are missing\"", err)
	}
}

// Reading any file terminates, with a consistent tree or an error.
func FuzzStoppedServer(f *testing.F) {
	dir, _ := stoppedSample(f)
	for _, kind := range []string{"snapshot", "log"} {
		files, err := listFiles([]string{dir}, kind)
		if err != nil {
			f.Fatal(err)
		}
		for _, file := range files {
			b, err := file.read()
			if err != nil {
				f.Fatal(err)
			}
			f.Add(kind == "log", bytes.TrimRight(b, "\x00"))
		}
	}
	f.Fuzz(func(t *testing.T, log bool, b []byte) {
		tree := newStoredTree()
		tree.nodes[""] = &storedNode{}
		if log {
			tree.readLog(b)
		} else if read, err := readSnapshot(b); err == nil {
			tree = read
		}
		for _, path := range slices.Sorted(maps.Keys(tree.nodes)) {
			if tree.nodes[path] == nil {
				t.Errorf("the tree has no znode %q", path)
			}
		}
	})
}

// A snapshot without its log is incomplete, and is refused unless the user
// names it.
func TestLogIsRequired(t *testing.T) {
	dir, _ := stoppedSample(t)
	logs, err := listFiles([]string{dir}, "log")
	must(t, err)
	for _, step := range []struct {
		remove []storedFile
		want   string
	}{{logs[2:], "the transaction log ends at zxid 0x92"}, {logs[:2], "there is no transaction log"}} {
		for _, f := range step.remove {
			must(t, os.Remove(f.path))
		}
		if _, _, err := stoppedExport(dir); err == nil || !strings.Contains(err.Error(), step.want) {
			t.Errorf("got %v, want %s", err, step.want)
		}
	}
	got, warnings, err := stoppedExport(filepath.Join(dir, "version-2", "snapshot.18b"))
	if !strings.Contains(got, `"/d1"`) || !strings.Contains(warnings, "without a log") || err != nil {
		t.Errorf("got %s, warnings %q and %v, want /d1 and a warning of the missing log", got, warnings, err)
	}
}
