// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testproc"
	"github.com/zk/zk/internal/zookeeper"
	"github.com/zk/zk/transport"
)

const members = 3

// openZK opens three members with data on disk in this process.
func openZK(tb testing.TB) (all []*zk.Member) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	var peers []zk.Peer
	var trs []zk.Transport
	for i := range members {
		tr, err := transport.TCP("127.0.0.1:0")
		if err != nil {
			tb.Fatal(err)
		}
		trs = append(trs, tr)
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: tr.Addr(), Voter: true})
	}
	dir := tb.TempDir()
	for i := range members {
		m, err := zk.Open(ctx, zk.Config{ID: peers[i].ID, Dir: filepath.Join(dir, peers[i].ID), Transport: trs[i], Peers: peers})
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() { m.Close() })
		all = append(all, m)
	}
	for _, m := range all {
		if err := m.Ready(ctx); err != nil {
			tb.Fatal(err)
		}
	}
	return all
}

// openEtcd starts three etcd servers in this process, and returns a client for each.
func openEtcd(tb testing.TB) (clients []*clientv3.Client) {
	tb.Helper()
	dir, peers, addrs := tb.TempDir(), freeAddrs(tb), freeAddrs(tb)
	servers, errs := make([]place, members), make([]error, members)
	var all sync.WaitGroup // each is ready when most of them are there
	for i := range members {
		all.Go(func() {
			servers[i], errs[i] = setup{"etcd", i, filepath.Join(dir, fmt.Sprint(i)), peers, addrs}.openEtcd()
		})
	}
	all.Wait()
	for i, s := range servers {
		if errs[i] != nil {
			tb.Fatal(errs[i])
		}
		tb.Cleanup(s.close)
		clients = append(clients, s.(*etcd).c)
	}
	return clients
}

// freeAddrs returns an address for each member, where nobody listens.
func freeAddrs(tb testing.TB) (addrs []string) {
	tb.Helper()
	for range members {
		port, err := testproc.FreePort("127.0.0.1")
		if err != nil {
			tb.Fatal(err)
		}
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port))
	}
	return addrs
}

// openZooKeeper starts n real ZooKeepers.
func openZooKeeper(tb testing.TB, n int) []*zookeeper.Server {
	tb.Helper()
	if err := zookeeper.Installed(); err != nil {
		tb.Skip("SKIPPED: ", err)
	}
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	servers, err := zookeeper.StartEnsemble(ctx, n, zookeeper.Options{Sync: true})
	if err != nil {
		tb.Fatal(err)
	}
	for _, s := range servers {
		tb.Cleanup(s.Stop)
	}
	return servers
}

func hosts(servers []*zookeeper.Server) string {
	var addrs []string
	for _, s := range servers {
		addrs = append(addrs, s.Addr)
	}
	return strings.Join(addrs, ",")
}

// curator compiles the programs that use Curator, and returns the command that runs one of them.
func curator(tb testing.TB, class string) []string {
	tb.Helper()
	var path []string
	for _, jar := range []string{"curator-client", "curator-framework", "curator-recipes", "curator-x-discovery", "guava",
		"jackson-core", "jackson-databind", "jackson-annotations", "zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-simple"} {
		file := filepath.Join("/usr/share/java", jar+".jar")
		if _, err := os.Stat(file); err != nil {
			tb.Skip("SKIPPED: ", err)
		}
		path = append(path, file)
	}
	if _, err := exec.LookPath("javac"); err != nil {
		tb.Skip("SKIPPED: ", err)
	}
	dir, classes := tb.TempDir(), strings.Join(path, ":")
	if out, err := exec.Command("javac", "-proc:none", "-d", dir, "-cp", classes, "java/Recipes.java", "java/Programs.java").CombinedOutput(); err != nil {
		tb.Fatalf("javac: %v\n%s", err, out)
	}
	return []string{"java", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp", dir + ":" + classes, class}
}

// run runs a program of another client and returns what it printed.
func run(tb testing.TB, command []string, args ...string) string {
	tb.Helper()
	cmd := exec.CommandContext(tb.Context(), command[0], append(command[1:], args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		tb.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}
