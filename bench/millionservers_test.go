// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/zookeeper"
)

// restartable is the three servers of a system, which can be killed and started
// again. The methods identify a server by its index.
type restartable interface {
	// callers returns the process that runs the jobs for a server, and the
	// address at which clients reach that server.
	callers(i int) (p process, addr string)

	pid(i int) int
	leads(i int) bool

	// snapshotMark returns a number that increases with each snapshot that a
	// server takes.
	snapshotMark(i int) int64

	// kill ends a server with SIGKILL.
	kill(i int)

	// wipe deletes the data of a killed server, and returns once the other
	// servers are prepared to accept an empty server in its place.
	wipe(i int)

	// start starts a killed server, and waits until it accepts clients.
	start(i int)
}

// embeddedServers is zk or etcd, with the callers inside the servers' processes.
type embeddedServers struct {
	tb     testing.TB
	setups []setup
	all    []process
}

func startEmbeddedServers(tb testing.TB, system string) *embeddedServers {
	e := &embeddedServers{tb: tb, setups: newSetups(tb, system, members)}
	for _, s := range e.setups {
		e.all = append(e.all, s.start(tb))
	}
	for _, p := range e.all {
		awaitReady(tb, p.Process)
	}
	return e
}

func (e *embeddedServers) callers(i int) (process, string) { return e.all[i], e.setups[i].Clients[i] }
func (e *embeddedServers) pid(i int) int                   { return e.all[i].Pid() }
func (e *embeddedServers) leads(i int) bool                { return e.all[i].leads(e.tb) }
func (e *embeddedServers) kill(i int)                      { e.all[i].Kill() }

func (e *embeddedServers) snapshotMark(i int) (mark int64) {
	e.all[i].send(e.tb, job{Op: "snapshots"})
	e.all[i].result(e.tb, &mark)
	return mark
}

func (e *embeddedServers) wipe(i int) {
	s := &e.setups[i]
	if err := os.RemoveAll(s.Dir); err != nil {
		e.tb.Fatal(err)
	}
	if s.System == "zk" {
		time.Sleep(autopilot.StableAfter) // until then, the leader assumes that the old member may still be running
		return
	}
	other := e.all[(i+1)%members]
	other.send(e.tb, job{Op: "replace", Path: s.Peers[i]})
	other.result(e.tb, new(any))
	s.Joins = true
}

func (e *embeddedServers) start(i int) {
	e.all[i] = e.setups[i].start(e.tb)
	if e.setups[i].Joins {
		e.writeUntilOutput(e.all[(i+1)%members], e.all[i])
	}
	awaitReady(e.tb, e.all[i].Process)
}

// writeUntilOutput keeps writing through writer until starting has printed
// something. An etcd server that has received a snapshot considers itself too
// far behind to make proposals until it has applied a later entry, so in an idle
// cluster it might never become ready.
func (e *embeddedServers) writeUntilOutput(writer, starting process) {
	ctx, cancel := context.WithTimeout(e.tb.Context(), testproc.Timeout)
	defer cancel()
	if err := starting.Await(ctx, func() bool {
		writer.send(e.tb, job{Op: "touch"})
		writer.result(e.tb, new(any))
		return starting.Stdout() != ""
	}); err != nil {
		e.tb.Fatal(err)
	}
}

// zooKeeperServers is ZooKeeper, with the callers in three additional processes.
type zooKeeperServers struct {
	tb      testing.TB
	servers []*zookeeper.Server
	clients []process
}

// startZooKeeperServers adds the lines in config to each server's zoo.cfg.
func startZooKeeperServers(tb testing.TB, config ...string) *zooKeeperServers {
	// The time that a follower may take to copy the tree is counted in ticks,
	// so a large tree needs the tick of ZooKeeper's sample configuration.
	z := &zooKeeperServers{tb: tb, servers: openZooKeeper(tb, members, append(config, "tickTime=2000")...)}
	z.clients, _ = startAll(tb, "", members)
	return z
}

func (z *zooKeeperServers) callers(i int) (process, string) { return z.clients[i], z.servers[i].Addr }
func (z *zooKeeperServers) pid(i int) int                   { return z.servers[i].Pid() }
func (z *zooKeeperServers) leads(i int) bool                { return zooKeeperLeads(z.servers[i]) }
func (z *zooKeeperServers) kill(i int)                      { z.servers[i].Kill() }

// snapshotMark counts the snapshot files, which ZooKeeper keeps by default.
func (z *zooKeeperServers) snapshotMark(i int) int64 {
	files, err := filepath.Glob(filepath.Join(z.servers[i].DataDir(), "snapshot.*"))
	if err != nil {
		z.tb.Fatal(err)
	}
	return int64(len(files))
}

func (z *zooKeeperServers) wipe(i int) {
	if err := os.RemoveAll(z.servers[i].DataDir()); err != nil {
		z.tb.Fatal(err)
	}
}

func (z *zooKeeperServers) start(i int) {
	ctx, cancel := context.WithTimeout(z.tb.Context(), testproc.Timeout)
	defer cancel()
	if err := z.servers[i].Restart(ctx); err != nil {
		z.tb.Fatal(err)
	}
}
