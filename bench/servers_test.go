// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/zookeeper"
)

const members = 3

// openEtcd starts three etcd servers in this process, and returns a client for each.
func openEtcd(tb testing.TB) (clients []*clientv3.Client) {
	tb.Helper()
	setups := newSetups(tb, "etcd", members)
	servers, errs := make([]place, members), make([]error, members)
	var all sync.WaitGroup // each is ready once there is a quorum
	for i := range members {
		all.Go(func() {
			servers[i], errs[i] = setups[i].openEtcd()
		})
	}
	all.Wait()
	for i, s := range servers {
		if errs[i] != nil {
			tb.Fatalf("got %v, want no error", errs[i])
		}
		tb.Cleanup(s.close)
		clients = append(clients, s.(*etcd).c)
	}
	return clients
}

// openZooKeeper starts n real ZooKeepers, with fsync on for a benchmark. A test
// measures no time, and gets servers that start faster. config adds lines to
// their zoo.cfg.
func openZooKeeper(tb testing.TB, n int, config ...string) []*zookeeper.Server {
	tb.Helper()
	testkit.Need(tb, zookeeper.Installed())
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	_, timed := tb.(*testing.B)
	servers, err := zookeeper.StartEnsemble(ctx, n, zookeeper.Options{Sync: timed, Config: config})
	if err != nil {
		tb.Fatal(err)
	}
	for _, s := range servers {
		tb.Cleanup(s.Stop)
	}
	return servers
}

func clientAddrs(servers []*zookeeper.Server) (addrs []string) {
	for _, s := range servers {
		addrs = append(addrs, s.Addr)
	}
	return addrs
}

// curator compiles the programs that use Curator, and returns the command that runs one of them.
func curator(tb testing.TB, class string) []string {
	tb.Helper()
	var path []string
	for _, jar := range []string{"curator-client", "curator-framework", "curator-recipes", "curator-x-discovery", "guava",
		"jackson-core", "jackson-databind", "jackson-annotations", "zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-simple"} {
		file := filepath.Join("/usr/share/java", jar+".jar")
		_, err := os.Stat(file)
		testkit.Need(tb, err)
		path = append(path, file)
	}
	_, err := exec.LookPath("javac")
	testkit.Need(tb, err)
	dir, classes := tb.TempDir(), strings.Join(path, ":")
	const quickJIT = "-XX:TieredStopAtLevel=1" // no time is measured, and the runs are short
	run(tb, []string{"javac", "-J" + quickJIT, "-proc:none", "-d", dir, "-cp", classes, "java/Recipes.java", "java/Programs.java"})
	return []string{"java", "-Xmx512m", quickJIT, "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp", dir + ":" + classes, class}
}

// run runs a program of another client and returns what it printed.
func run(tb testing.TB, command []string, args ...string) string {
	tb.Helper()
	return strings.TrimSpace(testproc.Output(tb, exec.Command(command[0], append(command[1:], args...)...)))
}
