// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/zookeeper"
)

// contestant is a system under comparison, with the processes that run its
// callers.
type contestant struct {
	name   string
	all    []process
	addrs  []string            // the servers for each process's callers, if they are clients
	leader func() int          // the index of the server that leads, or -1
	can    func(workload) bool // nil if it can run every workload
}

// lineup starts contestants by name. Those that use the same servers share them.
type lineup struct {
	tb      testing.TB
	started map[string]*contestant // by setup.System
	links   *links                 // between the members of zk, etcd and ZooKeeper; nil if they connect directly
}

// startContestants leaves out ZooKeeper if it is not installed.
func startContestants(tb testing.TB, names ...string) []*contestant {
	tb.Helper()
	return startLinked(tb, nil, names...)
}

// startLinked is startContestants with links between the members.
func startLinked(tb testing.TB, between *links, names ...string) (all []*contestant) {
	tb.Helper()
	l := lineup{tb, map[string]*contestant{}, between}
	missing := zookeeper.Installed()
	for _, name := range names {
		if name == "ZooKeeper" && missing != nil {
			tb.Log("SKIPPED: ", missing)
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
	case "zk", "etcd":
		r = l.system(name)
	case "zk's clients":
		r = l.system("zk")
		r.all = l.system("remote").all
	case "zk's port":
		r = l.system("zk")
		r.all = l.system("").all
	case "floor", "floor without tree", "floor without raft":
		r = l.system(name)
		r.can = func(w workload) bool { return w.op == "write" || w.op == "lock" }
	case "floor's clients":
		r = l.system("floor")
		r.all = l.system(name).all
		r.can = func(w workload) bool { return w.op == "write" && w.callers == 1 }
	case "ZooKeeper":
		servers := l.zooKeeper()
		r = contestant{all: l.system("").all, addrs: clientAddrs(servers)}
		r.leader = func() int { return slices.IndexFunc(servers, zooKeeperLeads) }
		r.warmUpJava(l.tb)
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
