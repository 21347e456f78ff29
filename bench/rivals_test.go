// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/zookeeper"
)

// rival is a system, with the processes that have its callers.
type rival struct {
	name  string
	all   []process
	addrs []string // whom the callers of each process ask, if they are clients
}

var jobs atomic.Int64 // each has znodes of its own

// rate has so many callers, spread over the three processes, do something for a while, and returns how often they did it in a second. A lone
// caller is in the process that is its turn.
func (r *rival) rate(tb testing.TB, op string, callers, turn int, while time.Duration) float64 {
	tb.Helper()
	path := fmt.Sprint("/", op, jobs.Add(1))
	for i, p := range r.all {
		p.send(tb, job{Op: op, Callers: (callers + (i+turn)%members) / members, Path: path, Addr: r.addrs[i], For: while})
	}
	for _, p := range r.all {
		awaitReady(tb, p.Process)
	}
	for _, p := range r.all {
		fmt.Fprintln(p.Stdin)
	}
	sum := 0.0
	for _, p := range r.all {
		sum += p.result(tb)
	}
	return sum / while.Seconds()
}

// startRivals starts zk, alone or beside those that are installed.
func startRivals(tb testing.TB, alone bool) []*rival {
	tb.Helper()
	zk, ports := startAll(tb, "zk", members)
	clients, _ := startAll(tb, "", members)
	remotes, _ := startAll(tb, "remote", members)
	rivals := []*rival{{"zk", zk, ports}, {"zk's clients", remotes, ports}, {"zk's port", clients, ports}}
	if alone {
		return rivals
	}
	if err := zookeeper.Installed(); err == nil {
		rivals = append(rivals, &rival{"ZooKeeper", clients, clientAddrs(openZooKeeper(tb, members))})
	} else {
		tb.Log("SKIPPED: ", err)
	}
	servers, addrs := startAll(tb, "etcd", members)
	return append(rivals, &rival{"etcd", servers, addrs})
}

// BenchmarkRivals measures three processes of each system, with their callers in them or, for the ZooKeeper port, in three more. All run on this
// machine, with fsync on, and take turns. It prints a table with the medians of three rounds, a second, and how many times ZooKeeper's they are.
func BenchmarkRivals(b *testing.B) {
	const rounds = 3
	rivals := startRivals(b, false)
	names := make([]string, len(rivals))
	for i, r := range rivals {
		names[i] = r.name
	}
	fmt.Printf("\n| a second | %s |\n|---%s|\n", strings.Join(names, " | "), strings.Repeat("|--:", len(rivals)))
	for _, row := range []struct {
		name, op string
		callers  int
	}{
		{"writes, 1 caller", "write", 1}, {"16 callers", "write", 16}, {"64", "write", 64}, {"256", "write", 256}, {"1,024", "write", 1024},
		{"hand-overs of a lock, 100 contenders", "lock", 100}, {"items through a queue, 16 callers", "queue", 16}, {"sessions opened and closed, 16 callers", "session", 16},
	} {
		rates := make([][]float64, len(rivals))
		for turn := range rounds {
			for i, r := range rivals {
				rates[i] = append(rates[i], r.rate(b, row.op, row.callers, turn, time.Second))
			}
		}
		base := 0.0
		for i, r := range rivals {
			slices.Sort(rates[i])
			if r.name == "ZooKeeper" {
				base = rates[i][rounds/2]
			}
		}
		fmt.Print("| ", row.name)
		for i := range rivals {
			fmt.Printf(" | %.0f", rates[i][rounds/2])
			if base > 0 {
				fmt.Printf(" (%.1f)", rates[i][rounds/2]/base)
			}
		}
		fmt.Println(" |")
	}
}

// TestRivals has the processes do a little of everything.
func TestRivals(t *testing.T) {
	for _, r := range startRivals(t, true) {
		for _, op := range []string{"write", "lock", "queue", "session"} {
			for tries := 1; r.rate(t, op, 6, 0, 100*time.Millisecond) == 0; tries++ {
				if tries == 50 {
					t.Fatalf("%s: no %s in 5 s", r.name, op)
				}
			}
		}
	}
}
