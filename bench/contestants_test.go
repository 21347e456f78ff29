// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/zookeeper"
)

// contestant is a system under comparison, with the processes that run its
// callers.
type contestant struct {
	name   string
	all    []process
	addrs  []string            // the servers for each process's callers, if they are clients
	leader func() int          // the index of the server that leads, or -1
	can    func(workload) bool // nil if it can run every workload

	// memory returns the live bytes of a server. It is nil if the callers are in the servers.
	memory func(server int) float64
}

// lineup starts contestants by name. Those that use the same servers share them.
type lineup struct {
	tb      testing.TB
	started map[string]*contestant // by setup.System
	links   *links                 // between the members of zk, etcd and ZooKeeper; nil if they connect directly

	warmUpJava func(*contestant, testing.TB)
}

// startContestants leaves out ZooKeeper if it is not installed.
func startContestants(tb testing.TB, names ...string) []*contestant {
	tb.Helper()
	return startLinked(tb, nil, names...)
}

// startLinked is startContestants with links between the members.
func startLinked(tb testing.TB, between *links, names ...string) []*contestant {
	tb.Helper()
	return lineup{tb: tb, links: between, warmUpJava: (*contestant).warmUpJava}.startAll(names)
}

func (l lineup) startAll(names []string) (all []*contestant) {
	l.tb.Helper()
	l.started = map[string]*contestant{}
	missing := zookeeper.Installed()
	for _, name := range names {
		if name == "ZooKeeper" && missing != nil {
			l.tb.Log("SKIPPED: ", missing)
			continue
		}
		r := l.start(name)
		r.name = name
		all = append(all, &r)
	}
	return all
}

func (l lineup) start(name string) (r contestant) {
	switch name {
	case "zk":
		r = l.system(name)
	case "etcd":
		r = l.system(name)
		r.can = func(w workload) bool { return w.op != "barrier" }
	case "zk's clients":
		r = l.clientsOf("zk", "remote")
	case "zk's port":
		r = l.clientsOf("zk", "")
	case "etcd's clients":
		r = l.clientsOf("etcd", name)
		r.can = func(w workload) bool { return w.op != "lock" && w.op != "barrier" && w.op != "session" } // they have no leases
	case "floor", "floor without tree", "floor without raft":
		r = l.system(name)
		r.can = func(w workload) bool { return w.op == "write" || w.op == "lock" && !w.apart }
	case "floor's clients":
		r = l.system("floor")
		r.all = l.system(name).all
		r.can = func(w workload) bool { return w.op == "write" && w.callers == 1 }
	case "ZooKeeper":
		servers := l.zooKeeper()
		r = contestant{all: l.system("").all, addrs: clientAddrs(servers)}
		r.leader = func() int { return slices.IndexFunc(servers, zooKeeperLeads) }
		r.memory = func(i int) float64 { return javaHeap(l.tb, servers[i].Pid()) }
		l.warmUpJava(&r, l.tb)
	default:
		l.tb.Fatalf("there is no system %q", name)
	}
	return r
}

// system returns the processes of a system, with the callers inside them.
func (l lineup) system(name string) contestant {
	if l.started[name] == nil {
		setups := newSetups(l.tb, name, members)
		if l.links != nil && (name == "zk" || name == "etcd") {
			l.links.insert(setups)
		}
		all, addrs := startSetups(l.tb, setups)
		leader := func() int {
			return slices.IndexFunc(all, func(p process) bool { return p.leads(l.tb) })
		}
		l.started[name] = &contestant{all: all, addrs: addrs, leader: leader}
	}
	return *l.started[name]
}

// clientsOf returns the servers of a system, with the callers in the processes of another.
func (l lineup) clientsOf(system, callers string) contestant {
	r := l.system(system)
	servers := r.all
	r.all = l.system(callers).all
	r.memory = func(i int) (bytes float64) {
		servers[i].send(l.tb, job{Op: "live"})
		servers[i].result(l.tb, &bytes)
		return bytes
	}
	return r
}

// javaHeap returns the bytes of a Java process's objects after a garbage collection.
func javaHeap(tb testing.TB, pid int) float64 {
	tb.Helper()
	words := strings.Fields(run(tb, []string{"jcmd", strconv.Itoa(pid), "GC.class_histogram"}))
	total, err := strconv.ParseFloat(words[len(words)-1], 64)
	if err != nil {
		tb.Fatal(err)
	}
	return total
}

func (l lineup) zooKeeper() []*zookeeper.Server {
	if l.links != nil {
		return l.links.openZooKeeper()
	}
	return openZooKeeper(l.tb, members)
}

func zooKeeperLeads(s *zookeeper.Server) bool {
	status, err := s.Word("srvr")
	return err == nil && strings.Contains(status, "Mode: leader")
}
