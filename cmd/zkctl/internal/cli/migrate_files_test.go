// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

var update = flag.Bool("update", false, "regenerate testdata with the installed ZooKeeper")

// storedSample holds the files of an Apache ZooKeeper 3.8, and the output of
// zkctl export while it ran.
const storedSample = "../zkdata/testdata/zookeeper.zip"

// fill makes a ZooKeeper write every kind of record to its files, in no
// particular order.
func fill(t *testing.T, addr string) {
	t.Helper()
	ctx := t.Context()
	var clients []*wire.Client
	dial := func() *wire.Client {
		c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{addr}, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ann:1")}}})
		must(t, err)
		return c
	}
	for range 3 {
		clients = append(clients, dial())
	}
	r := rand.New(rand.NewSource(1))
	for i := range 400 {
		k := r.Intn(len(clients))
		c, dir, name := clients[k], fmt.Sprint("/d", r.Intn(4)), fmt.Sprint("/n", r.Intn(6))
		var err error
		switch r.Intn(12) {
		case 0, 1:
			_, err = c.Create(ctx, dir, nil, zk.Persistent)
		case 2:
			_, err = c.Create(ctx, dir+"/job-", fmt.Append(nil, i), zk.Sequential)
		case 3, 4:
			_, err = c.Create(ctx, dir+name, []byte{byte(i), 0xff}, zk.Persistent)
		case 5:
			_, err = c.Create(ctx, dir+name, nil, zk.Ephemeral)
		case 6:
			_, err = c.Set(ctx, dir+name, fmt.Append(nil, "é ", i), zk.AnyVersion)
		case 7:
			err = c.Delete(ctx, dir+name, zk.AnyVersion)
		case 8:
			_, err = c.SetACL(ctx, dir+name, []zk.ACL{{Perm: zk.PermRead, Scheme: "world", ID: "anyone"}, {Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("ann:1")}}, zk.AnyVersion)
		case 9:
			_, err = c.Txn(ctx, wire.OpCreate(dir+name+"x", nil, zk.Persistent), wire.OpDelete(dir+name+"x", 0), wire.OpCheck("/", zk.AnyVersion), wire.OpSet(dir, fmt.Append(nil, i), zk.AnyVersion))
		case 10:
			_, err = c.Do(ctx, wire.OpCreate(dir+"/box", nil, zk.Container))
			if err == nil {
				_, err = c.Do(ctx, wire.OpCreate(dir+"/ttl", nil, zk.Persistent).WithTTL(time.Hour))
			}
		case 11:
			c.Close()
			clients[k] = dial()
		}
		if _, refused := errors.AsType[zk.Code](err); err != nil && !refused {
			t.Fatal(err)
		}
	}
	for _, c := range clients {
		c.Close() // its session may have expired on a busy machine
	}
}

// export returns a server's tree, without what the server does not persist.
// export returns a server's export without the TTLs and container flags, which
// ZooKeeper does not report.
func export(t *testing.T, addr string) string {
	t.Helper()
	r := zkctl(t, "", "--server", addr, "--auth", "digest:ann:1", "export")
	if r.code != 0 {
		t.Fatalf("got %+v, want success", r)
	}
	return regexp.MustCompile(`,"(container":true|ttl":"[^"]*")`).ReplaceAllString(r.out, "")
}

// The tree copied from a stopped ZooKeeper's files equals the one that it
// served.
func TestMigrateReadsZooKeeperFiles(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, dir := t.Context(), t.TempDir()
	starting, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	s, err := zookeeper.Start(starting, zookeeper.Options{Dir: dir, Properties: []string{"zookeeper.preAllocSize=16", "zookeeper.snapCount=100"}})
	must(t, err)
	defer s.Stop()
	fill(t, s.Addr)
	zkctl(t, "", "--server", s.Addr, "setquota", "-N", "77", "/d1").want(t, 0, "")
	c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{s.Addr}})
	must(t, err)
	created := map[string]int32{}
	for i := range 4 {
		path := fmt.Sprint("/d", i)
		st, _, err := c.Exists(ctx, path)
		must(t, err)
		created[path] = st.Cversion + int32(st.NumChildren)
	}
	must(t, c.Close())
	data := filepath.Join(dir, "data")
	_, early := serve(t) // reads the files first, and the rest from the server
	zkctl(t, "", "--server", early, "migrate", "--from-dir", data, "--auth", "digest:ann:1").want(t, 0, "")
	zkctl(t, "", "--server", s.Addr, "set", "/d1", "later").want(t, 0, "")
	zkctl(t, "", "--server", early, "migrate", "--yes", "--from", s.Addr, "--auth", "digest:ann:1").want(t, 0, "")
	said := export(t, s.Addr)
	if export(t, early) != said {
		t.Error("what came after the files were read is missing")
	}
	s.Stop()
	if *update {
		var b bytes.Buffer
		w := zip.NewWriter(&b)
		must(t, w.AddFS(os.DirFS(data)))
		f, err := w.Create("export")
		must(t, err)
		io.WriteString(f, said)
		must(t, w.Close())
		must(t, os.MkdirAll(filepath.Dir(storedSample), 0o755))
		must(t, os.WriteFile(storedSample, b.Bytes(), 0o644))
	}

	kept := filepath.Join(t.TempDir(), "m")
	p, ours := serve(t, "--dir", kept)
	useServers(t, ours)
	for range 2 { // the second time there is nothing to do
		if r := zkctl(t, "", "migrate", "--from-dir", data, "--auth", "digest:ann:1"); r.code != 0 || !strings.Contains(r.err, "both are the same") {
			t.Fatalf("got %+v, want a note that both are the same", r)
		}
	}
	if got := export(t, ours); got != said {
		t.Errorf("there is\n%s\ninstead of\n%s", got, said)
	}
	if got := zkctl(t, "", "listquota", "/d1").out; !strings.Contains(got, "countHardLimit = 77\n") {
		t.Errorf("the quota is\n%s\nwant countHardLimit = 77", got)
	}
	c, err = wire.Dial(ctx, wire.ClientConfig{Servers: []string{ours}})
	must(t, err)
	defer c.Close()
	for path, want := range created {
		if st, _, err := c.Exists(ctx, path); err != nil || st.Cversion+int32(st.NumChildren) != want {
			t.Errorf("%s has %+v, %v, want Cversion and NumChildren to add up to %d, for the number of its next sequential znode", path, st, err, want)
		}
	}
	p.end(os.Interrupt)
	asked := zkctl(t, "", "inspect", "--log", kept).out
	for _, want := range []string{"/ttl null ttl 3600000", "/box null container"} {
		if strings.Contains(said, strings.Fields(want)[0]) != strings.Contains(asked, want) {
			t.Errorf("the log is\n%s\nwant %q in it exactly if ZooKeeper had that znode", asked, want)
		}
	}
	zkctl(t, "", "migrate", "--from-dir", data, "--follow").want(t, exit.Usage, "")
	zkctl(t, "", "migrate", "--from-dir", data, "--from", ours).want(t, exit.Usage, "")
	zkctl(t, "", "migrate", "--from-dir", filepath.Join(dir, "none")).want(t, exit.Usage, "")
}
