// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
	"github.com/spf13/cobra"
)

// exported is a line of a backup.
type exported struct {
	Path string
	Data *string
}

// A deleted subtree is restored, both whole and in part.
func TestRestoreBringsBackSubtree(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	dir := t.TempDir()
	file, bad := filepath.Join(dir, "night.gz"), filepath.Join(dir, "bad")
	run := func(code int, out string, args ...string) {
		t.Helper()
		zkctl(t, "", args...).want(t, code, out)
	}
	run(0, "/app/config/db\n", "create", "-p", "/app/config/db", "host=1")
	run(0, "/app/raw\n", "create", "/app/raw", "0xff00")
	run(0, "/app/hers\n", "create", "/app/hers", "", "digest:ann:"+digestOf("ann:1")+":cdrwa,world:anyone:r")
	// A hidden ACL is not restored.
	zkctl(t, "create -e /app/passing\nbackup "+file+" /app\n").want(t, exit.Auth, "/app/passing\n")
	if _, err := os.Stat(file); err == nil {
		t.Error("half a backup is left")
	}
	zkctl(t, "create -e /app/passing\nbackup "+file+" /app\n", "--auth", "digest:ann:1").want(t, 0, "/app/passing\n")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the backup: %v, %v, want mode 0600", info, err)
	}
	before := zkctl(t, "", "export", "--auth", "digest:ann:1", "/app").out

	run(0, "", "set", "/app/config/db", "host=2")
	run(0, "", "delete", "/app/raw")
	run(0, "/app/new\n", "create", "/app/new")
	run(exit.Usage, "", "restore", file, "--auth", "digest:ann:1") // it would change something, and cannot prompt
	run(0, "set /app/config/db\ncreate /app/raw\n", "restore", "--dry-run", file, "--auth", "digest:ann:1")
	run(0, "", "restore", "--yes", "--auth", "digest:ann:1", file, "/app/config") // a part
	run(0, "host=1\n", "get", "/app/config/db")
	run(exit.NoNode, "", "get", "/app/raw")
	run(exit.NoNode, "", "restore", "--auth", "digest:ann:1", file, "/app/none")
	run(0, "", "restore", "--yes", "--delete", "--auth", "digest:ann:1", file)
	run(0, before, "export", "--auth", "digest:ann:1", "/app")
	run(0, "", "restore", "--to", "/copy/of", "--auth", "digest:ann:1", file, "/app/config")
	run(0, "/copy\n/copy/of\n/copy/of/db\n", "ls", "-R", "/copy")
	if r := zkctl(t, "", "__complete", "backup", file, "/copy/"); !strings.HasPrefix(r.out, "/copy/of\n") {
		t.Errorf("completion offers %q, want /copy/of first", r.out)
	}

	// A damaged backup changes nothing.
	packed, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(bad, packed[:len(packed)/2], 0o600))
	run(exit.Usage, "", "restore", "--yes", bad)
	whole := zkctl(t, "", "backup", "--auth", "digest:ann:1", "-", "/app").out
	for _, text := range [...]string{"", "{}", "no JSON", strings.Replace(whole, "host=1", "host=3", 1), whole[:strings.LastIndex(strings.TrimSpace(whole), "\n")], before} {
		must(t, os.WriteFile(bad, []byte(text), 0o600))
		run(exit.Usage, "", "restore", "--yes", bad)
	}
	run(0, before, "export", "--auth", "digest:ann:1", "/app")
}

// Import reads handwritten JSON in the usual encodings.
func TestImportReadsHandwrittenJSON(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	text := "[{\"path\": \"/a\", \"data\": \"grüß dich\"},\r\n  {\"path\": \"/a/b\", \"data\": \"AP8=\", \"encoding\": \"base64\"}]\r\n"
	for name, in := range map[string]string{
		"lines": strings.NewReplacer("[", "", "]", "", "},", "}").Replace(text), "array": text, "BOM": "\ufeff" + text, "UTF-16": utf16Of("\ufeff"+text, binary.LittleEndian), "UTF-16, other byte order": utf16Of("\ufeff"+text, binary.BigEndian),
	} {
		zkctl(t, in, "import", "-").want(t, 0, "")
		zkctl(t, "", "get", "/a").want(t, 0, "grüß dich\n")
		zkctl(t, "", "get", "-b", "/a/b").want(t, 0, "AP8=\n")
		if zkctl(t, "", "deleteall", "--yes", "/a").code != 0 {
			t.Fatalf("%s: deleteall has failed, want success", name)
		}
	}
	for _, in := range []string{`{"path":"a"}`, `{"path":"/a"}{"path":"/a"}`, `{"path":"/a"`, `{"path":"/a","data":1}`, `{"path":"/a","acl":["x"]}`, `{"path":"/a","data":"?","encoding":"base64"}`,
		`{"path":"/a","data":"?","encoding":"rot13"}`, `[{"path":"/a"}`, `{"path":"/ok"} nonsense`} {
		if r := zkctl(t, in, "import", "-"); r.code != exit.Usage || !strings.Contains(r.err, "line 1") {
			t.Errorf("%s: code %d, %s, want code %d and an error in line 1", in, r.code, r.err, exit.Usage)
		}
	}
	if r := zkctl(t, "[{\"path\":\"/a\"},\n]", "import", "-"); r.code != exit.Usage || !strings.Contains(r.err, "line 2") {
		t.Errorf("a comma too many: %+v, want code %d and an error in line 2", r, exit.Usage)
	}
	zkctl(t, "", "import", "-").want(t, exit.Usage, "") // as a failed export leaves it
	zkctl(t, "", "ls", "/").want(t, 0, "zookeeper\n")
}

// A backup is a consistent snapshot, even while transactions change many znodes
// together.
func TestBackupIsConsistent(t *testing.T) {
	testsize.SkipByDefault(t, "it writes large trees")
	_, addr := serve(t)
	t.Setenv("ZK_SERVERS", addr)
	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	const n = 100 // more than fit in one read request
	all := func(op func(path string) wire.Op) (ops []wire.Op) {
		for i := range n {
			ops = append(ops, op(fmt.Sprint("/n", i)))
		}
		return ops
	}
	_, err = c.Txn(t.Context(), all(func(p string) wire.Op { return wire.OpCreate(p, []byte("0"), zk.Persistent) })...)
	must(t, err)
	busy, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for i := 1; busy.Err() == nil; i++ {
			// Change a few at a time, so that the last ones fit in one read.
			// The two of a pair are always equal.
			k := i % (n / 2)
			c.Txn(busy, wire.OpSet(fmt.Sprint("/n", 2*k), fmt.Append(nil, i), zk.AnyVersion), wire.OpSet(fmt.Sprint("/n", 2*k+1), fmt.Append(nil, i), zk.AnyVersion))
		}
	})
	for range 10 {
		r := zkctl(t, "", "backup", "-")
		data := map[string]string{}
		for line := range strings.Lines(r.out) {
			var z exported
			must(t, json.Unmarshal([]byte(line), &z))
			if z.Data != nil {
				data[z.Path] = *z.Data
			}
		}
		for i := range n / 2 {
			if a, b := data[fmt.Sprint("/n", 2*i)], data[fmt.Sprint("/n", 2*i+1)]; a != b || a == "" {
				t.Errorf("znodes that change together are %q and %q, want the same value, and not an empty one", a, b)
			}
		}
		if r.code != 0 || strings.Contains(r.err, "not a consistent snapshot") {
			t.Errorf("code %d, want 0 and a consistent snapshot: %s", r.code, r.err)
		}
	}
}

func TestRateFlagSetsLimiter(t *testing.T) {
	for text, want := range map[string]time.Duration{"": time.Second / tree.DefaultRate, "0": 0, "10": 100 * time.Millisecond, "-1": -1, "2000000000": -1} {
		cmd := &cobra.Command{}
		pace := rateFlag(cmd, "")
		if text != "" {
			must(t, cmd.Flags().Set("rate", text))
		}
		p, err := pace()
		got := time.Duration(0)
		if p != nil {
			got = time.Second / time.Duration(p.Allowance(time.Second, 1<<30))
		} else if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("--rate %s: %v, %v, want %v", text, got, err, want)
		}
	}
}

// A rate-limited backup is complete and consistent, despite many writes and
// broken connections.
func TestRateLimitedBackupIsConsistent(t *testing.T) {
	testsize.LongOnly(t, "it writes for as long as a slow backup takes")
	_, addr := serve(t)
	between := relay(t, addr)
	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	const znodes = 300
	var ops []wire.Op
	for i := range znodes {
		ops = append(ops, wire.OpCreate(fmt.Sprint("/n", i), []byte("0"), zk.Persistent))
	}
	_, err = c.Txn(t.Context(), ops...)
	must(t, err)
	began := time.Now()
	backup := start(t, "--server", between.addr, "backup", "--rate", "300", "-")
	eventually(t, "it is connected", func() bool { return len(between.all()) > 0 })
	for i, done := 0, false; !done; i++ { // round robin
		_, err := c.Set(t.Context(), fmt.Sprint("/n", i%znodes), fmt.Append(nil, i/znodes), zk.AnyVersion)
		must(t, err)
		if i == znodes/2 {
			between.cut(false)
		}
		select {
		case <-backup.Done():
			done = true
		default:
		}
	}
	values := map[string]int{}
	for l := range strings.Lines(backup.Stdout()) {
		var r exported
		must(t, json.Unmarshal([]byte(l), &r))
		if r.Data != nil {
			values[r.Path], _ = strconv.Atoi(*r.Data)
		}
	}
	for i := range znodes - 1 {
		if a, b := values[fmt.Sprint("/n", i)], values[fmt.Sprint("/n", i+1)]; b > a || values["/n0"] > b+1 {
			t.Errorf("/n%d has %d and the next one %d, the first %d, want values that never rise and differ by at most 1", i, a, b, values["/n0"])
		}
	}
	if code := backup.ExitCode(); code != 0 || len(values) != znodes+1 || strings.Contains(backup.Stderr(), "not a consistent snapshot") {
		t.Errorf("code %d, %d znodes, want 0, %d and a consistent snapshot: %s", code, len(values), znodes+1, backup.Stderr())
	}
	if took := time.Since(began); took < 800*time.Millisecond {
		t.Errorf("it took %v, want at least 800ms", took)
	}
}

func TestExportSaysIfItIsNoSnapshot(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	zkctl(t, "", "--server", addr, "create", "/a").want(t, 0, "/a\n")
	for legacy, want := range map[string]bool{"--legacy=false": false, "--legacy": true} {
		r := zkctl(t, "", "--server", addr, legacy, "export")
		if r.code != 0 || strings.Contains(r.err, "not a consistent snapshot") != want {
			t.Errorf("%s: got code %d and %q, want 0 and a note: %v", legacy, r.code, r.err, want)
		}
	}
}
