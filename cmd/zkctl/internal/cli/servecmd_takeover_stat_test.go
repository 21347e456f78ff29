// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"maps"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

// statsOf returns the Stat of every znode outside /zookeeper.
func statsOf(t *testing.T, ctx context.Context, addr string) map[string]zk.Stat {
	t.Helper()
	c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{addr}})
	must(t, err)
	defer c.Close()
	stats := map[string]zk.Stat{}
	for todo := []string{"/"}; len(todo) > 0; todo = todo[1:] {
		if todo[0] == "/zookeeper" {
			continue
		}
		names, st, err := c.Children(ctx, todo[0])
		must(t, err)
		stats[todo[0]] = st
		for _, name := range names {
			todo = append(todo, path.Join(todo[0], name))
		}
	}
	return stats
}

// The real ZooKeeper takes snapshots while it is written to (OP-83). It starts
// again beside the marker (OP-90).
func TestTakeoverKeepsEveryStatOfZooKeeper(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	options := zookeeper.Options{Dir: t.TempDir(), Properties: []string{"zookeeper.preAllocSize=16", "zookeeper.snapCount=100"}}
	old, err := zookeeper.Start(ctx, options)
	must(t, err)
	defer old.Stop()
	fill(t, old.Addr)
	want := statsOf(t, ctx, old.Addr)
	old.Stop()

	p, addr := serve(t, "--dir", t.TempDir(), "--from-dir", filepath.Join(options.Dir, "data"))
	got := statsOf(t, ctx, addr)
	for path := range want {
		if got[path] != want[path] {
			t.Errorf("%s has %+v\nwant %+v", path, got[path], want[path])
		}
	}
	p.end(sigterm)

	_, err = os.Stat(filepath.Join(options.Dir, "data", "version-2", "zkctl-took-over"))
	must(t, err)
	again, err := zookeeper.Start(ctx, options)
	must(t, err)
	defer again.Stop()
	if got := statsOf(t, ctx, again.Addr); !maps.Equal(got, want) {
		t.Errorf("ZooKeeper comes back with %v\nwant %v", got, want)
	}
}
