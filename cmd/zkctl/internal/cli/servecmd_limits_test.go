// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

// A write, a restore and the status all name the size limit, and not a quota.
func TestFullTreeNamesItsLimit(t *testing.T) {
	_, addr := serve(t, "--max-data-bytes", "0.1MB")
	useServers(t, addr)
	names := func(r result, code int) {
		t.Helper()
		if r.code != code || !strings.Contains(r.err, "size limit is 100000") ||
			!strings.Contains(r.err, "--max-data-bytes") || strings.Contains(r.err, "quota") {
			t.Errorf("got %+v, want an error that names --max-data-bytes and no quota", r)
		}
	}
	if r := zkctl(t, "", "status"); r.code != 0 || r.err != "" {
		t.Errorf("with an empty tree: %+v, want code 0 and nothing on the standard error", r)
	}
	file, value := filepath.Join(t.TempDir(), "backup"), strings.Repeat("x", 90_000)
	zkctl(t, value, "create", "/a", "-").want(t, 0, "/a\n")
	zkctl(t, "", "backup", file).want(t, 0, "")
	names(zkctl(t, value, "create", "/b", "-"), exit.NoSpace)
	names(zkctl(t, "", "restore", "--to", "/copy", file), exit.NoSpace)
	names(zkctl(t, "", "status"), 0)

	zkctl(t, "", "setquota", "-B", "2GiB", "/a").want(t, 0, "")
	if r := zkctl(t, "", "listquota", "/a"); !strings.Contains(r.out, "bytesHardLimit = 2147483648\n") {
		t.Errorf("got %+v, want a hard limit of 2 GiB", r)
	}
}

// As on ZooKeeper, a session has any number of ephemerals, and jute.maxbuffer
// makes room for larger values.
func TestServeAcceptsWhatZooKeeperDoes(t *testing.T) {
	testsize.SkipByDefault(t, "it writes large trees")
	dir := t.TempDir()
	config, file := filepath.Join(dir, "zoo.cfg"), filepath.Join(dir, "backup")
	must(t, os.WriteFile(config, []byte("clientPort=0\njute.maxbuffer=0x400000\ndataDir="+filepath.ToSlash(dir)), 0o600))
	_, addr := serve(t, "--config", config)
	useServers(t, addr)

	value := strings.Repeat("x", 3_000_000)
	zkctl(t, value, "create", "/large", "-").want(t, exit.Usage, "")
	zkctl(t, value, "--max-request-bytes", "4MiB", "create", "/large", "-").want(t, 0, "/large\n")
	zkctl(t, value+value, "--max-request-bytes", "4MiB", "set", "/large", "-").want(t, exit.Usage, "")
	zkctl(t, "", "backup", file).want(t, 0, "")
	zkctl(t, "", "--max-request-bytes", "4MiB", "restore", "--to", "/copy", file).want(t, 0, "")
	_, other := serve(t, "--max-request-bytes", "4MiB")
	if r := zkctl(t, "", "--server", other, "--max-request-bytes", "4MiB", "migrate", "--from", addr, "/copy"); r.code != 0 {
		t.Errorf("got %+v, want success", r)
	}
	if r := zkctl(t, "", "--server", other, "get", "-o", "raw", "/copy/large"); r.out != value {
		t.Errorf("the copy has %d bytes, want the original %d: %s", len(r.out), len(value), r.err)
	}

	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	var ops []wire.Op
	for i := range 12_000 {
		ops = append(ops, wire.OpCreate(fmt.Sprint("/e", i), nil, zk.Ephemeral))
	}
	_, err = c.Txn(t.Context(), ops...)
	must(t, err)
}

// The server logs a refusal whose code it has replaced.
func TestServeChoosesErrorCodes(t *testing.T) {
	t.Parallel()
	zkctl(t, "", "serve", "--client-addr", "127.0.0.1:0", "--error-codes", "new").want(t, exit.Usage, "")
	p, addr := serve(t, "--error-codes", "old")
	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	if _, _, err := c.Reconfig(t.Context(), nil, []string{"1"}, nil, -1); zk.CodeOf(err) != zk.ErrReconfigDisabled {
		t.Errorf("reconfig: %v, want ErrReconfigDisabled", err)
	}
	p.awaitStderr("refused with code -6")
}

// Long and deep paths, long ACLs and many identities need no flag. Such a tree
// is migrated, also from ZooKeeper and with a value of its jute.maxbuffer.
func TestServeTakesZooKeepersLargestTrees(t *testing.T) {
	testsize.LongOnly(t, "it writes large trees")
	t.Parallel()
	_, source := serve(t, "--max-request-bytes", "4MiB")
	want := fillWithLargest(t, source)
	if testsize.Long() && zookeeper.Installed() == nil {
		s, err := zookeeper.Start(t.Context(), zookeeper.Options{Properties: []string{"jute.maxbuffer=4194304"}})
		must(t, err)
		defer s.Stop()
		source = s.Addr
		fillWithLargest(t, source)
	}
	_, target := serve(t, "--max-request-bytes", "4MiB")
	if r := zkctl(t, "", "--server", target, "--timeout", "30s", "--max-request-bytes", "4MiB", "migrate", "--from", source); r.code != 0 {
		t.Fatalf("got exit code %d, want 0: %.500s", r.code, r.err)
	}
	saved := zkctl(t, "", "--server", target, "--timeout", "30s", "backup", "-") // its paths do not fit into one request
	b, err := backup.Read(strings.NewReader(saved.out))
	if err != nil {
		t.Fatalf("got %.500v, want no error: %.500s", err, saved.err)
	}
	got := 0
	for _, r := range b.Records()[1:] { // after the root
		got += len(r.Path) + len(r.Data) + len(r.ACL)
	}
	if got != want {
		t.Errorf("the copy has the size %d, want %d", got, want)
	}
}

// Commands take each path that the server takes. If it does not, they change nothing.
func TestCommandsTakeLongPaths(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	long, file := "/a/"+strings.Repeat("x", 20_000), filepath.Join(t.TempDir(), "backup")
	for _, args := range [][]string{
		{"create", "-p", long + "/b", "text"}, {"setquota", "-n", "5", long}, {"backup", file, long},
		{"restore", "--to", long + "2", file, long + "/b"},
	} {
		if r := zkctl(t, "", append([]string{"--server", addr}, args...)...); r.code != 0 {
			t.Fatalf("%s: got exit code %d, want 0: %.300s", args[0], r.code, r.err)
		}
	}
	zkctl(t, "", "--server", addr, "get", "-o", "raw", long+"2").want(t, 0, "text")

	_, addr = embed(t)
	if r := zkctl(t, "", "--server", addr, "create", "-p", long); r.code != exit.Usage || !strings.Contains(r.err, "16384") {
		t.Errorf("got exit code %d and %.300s, want a usage error that names 16384", r.code, r.err)
	}
	zkctl(t, "", "--server", addr, "ls", "/").want(t, 0, "zookeeper\n")
}

// fillWithLargest exceeds a library's default limits. It returns the sum of the
// lengths of all paths, data and ACLs.
func fillWithLargest(t *testing.T, addr string) (size int) {
	cfg := wire.ClientConfig{Servers: []string{addr}, Timeout: 30 * time.Second, MaxFrame: 4 << 20}
	for i := range 300 {
		cfg.Auth = append(cfg.Auth, zk.Auth{Scheme: "digest", Cred: fmt.Append(nil, "user", i, ":secret")})
	}
	c, err := wire.Dial(t.Context(), cfg)
	must(t, err)
	defer c.Close()
	var ops []wire.Op
	add := func(path string, data int, acl []zk.ACL) {
		ops, size = append(ops, wire.OpCreate(path, make([]byte, data), zk.Persistent).WithACL(acl...)), size+len(path)+data+len(acl)
	}
	acl := zk.OpenACL()
	for i := range 5000 {
		acl = append(acl, zk.ACL{Perm: zk.PermRead, Scheme: "ip", ID: fmt.Sprintf("10.0.%d.%d", i>>8, i&255)})
	}
	add("/acl", 0, acl)
	add("/value", 2<<20, zk.OpenACL())
	for depth := range 520 {
		add(strings.Repeat("/x", depth+1), 0, zk.OpenACL())
	}
	long := strings.Repeat("x", 600_000)
	add("/a"+long, 0, zk.OpenACL())
	add("/b"+long, 0, zk.OpenACL())
	_, _, created, err := c.ExistsW(t.Context(), "/b"+long)
	must(t, err)
	_, err = c.Txn(t.Context(), ops...)
	must(t, err)
	select {
	case <-created:
	case <-time.After(waitTimeout):
		t.Error("the watch on a long path does not fire")
	}
	return size
}

// The znodes come from a backup, whose zxid is also beyond what a float64 holds.
func TestVersionsAndZxidsAroundTheirEnds(t *testing.T) {
	testsize.SkipByDefault(t, "it starts many commands")
	t.Parallel()
	const zxid = 1<<53 + 1
	versions := map[string][]int32{"/sign": {1<<31 - 1, -1 << 31, -1<<31 + 1}, "/any": {-3, -2, 0}}
	var list []state.Record
	for path, v := range versions {
		past := &state.Past{Czxid: zxid, Mzxid: zxid, Pzxid: zxid, Version: v[0], Aversion: v[0]}
		list = append(list, state.Record{Path: path, ACL: state.OpenACL(), Past: past})
	}
	old, err := state.FromRecords(list, zxid, 1)
	must(t, err)
	var backup bytes.Buffer
	_, err = old.Freeze().Write(&backup, func(fn func()) { fn() })
	must(t, err)
	dir := t.TempDir()
	m, err := zk.Open(t.Context(), zk.Config{Dir: dir})
	must(t, err)
	defer m.Close()
	must(t, m.Restore(t.Context(), &backup))
	must(t, m.Close())

	_, addr := serve(t, "--dir", dir)
	for path, inTurn := range versions {
		for _, v := range inTurn {
			r := zkctl(t, "", "--server", addr, "stat", path)
			if strings.Count(r.out, fmt.Sprintln("Version =", v)) != 2 || !strings.Contains(r.out, "0x20000000000001") {
				t.Errorf("got %+v, want both versions at %d, and the exact zxid", r, v)
			}
			for _, command := range []string{"set", "setAcl"} {
				for _, want := range []int{exit.OK, exit.BadVersion} {
					if r := zkctl(t, "", "--server", addr, command, "-v", fmt.Sprint(v), path, "world:anyone:cdrwa"); r.code != want {
						t.Errorf("%s at version %d: got %+v, want exit code %d", command, v, r, want)
					}
				}
			}
		}
	}
}
