// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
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
			t.Errorf("%+v", r)
		}
	}
	if r := zkctl(t, "", "status"); r.code != 0 || r.err != "" {
		t.Errorf("with an empty tree: %+v", r)
	}
	file, value := filepath.Join(t.TempDir(), "backup"), strings.Repeat("x", 90_000)
	zkctl(t, value, "create", "/a", "-").want(t, 0, "/a\n")
	zkctl(t, "", "backup", file).want(t, 0, "")
	names(zkctl(t, value, "create", "/b", "-"), exit.NoSpace)
	names(zkctl(t, "", "restore", "--to", "/copy", file), exit.NoSpace)
	names(zkctl(t, "", "status"), 0)

	zkctl(t, "", "setquota", "-B", "2GiB", "/a").want(t, 0, "")
	if r := zkctl(t, "", "listquota", "/a"); !strings.Contains(r.out, "bytesHardLimit = 2147483648\n") {
		t.Errorf("%+v", r)
	}
}

// As on ZooKeeper, a session has any number of ephemerals, and jute.maxbuffer
// makes room for larger values.
func TestServeAcceptsWhatZooKeeperDoes(t *testing.T) {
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
		t.Errorf("%+v", r)
	}
	if r := zkctl(t, "", "--server", other, "get", "-o", "raw", "/copy/large"); r.out != value {
		t.Errorf("the copy has %d bytes: %s", len(r.out), r.err)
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
		t.Errorf("reconfig: %v", err)
	}
	p.awaitStderr("refused with code -6")
}
