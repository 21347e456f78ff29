// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/zookeeper"
)

// contestant is a system under comparison, with the processes that run its
// callers.
type contestant struct {
	name  string
	all   []process
	addrs []string // the servers for each process's callers, if they are clients
}

var jobs atomic.Int64 // each job uses separate znodes

// workload is a row of the table.
type workload struct {
	name, op       string
	callers, bytes int
	together       bool // all callers are in one process
}

var workloads = []workload{
	{name: "writes of 100 bytes, 1 caller", op: "write", callers: 1},
	{name: "64 callers", op: "write", callers: 64},
	{name: "1,024 callers", op: "write", callers: 1024},
	{name: "writes of 16 KiB, 64 callers", op: "write", callers: 64, bytes: 16 << 10},
	{name: "lock handoffs, 100 contenders", op: "lock", callers: 100},
	{name: "items through a queue, 16 callers that put and take", op: "queue", callers: 16},
	{name: "8 producers and 8 consumers", op: "consume", callers: 8},
	{name: "the same, all in one process", op: "consume", callers: 8, together: true},
	{name: "sessions opened and closed, 16 callers", op: "session", callers: 16},
}

// callersIn returns how many callers process i has.
func (w workload) callersIn(i, turn int) int {
	switch at := (i + turn) % members; {
	case !w.together:
		return (w.callers + at) / members
	case at == 0:
		return w.callers
	}
	return 0
}

// run spreads a workload's callers over the three processes for a while, and returns their calls per second. A lone caller
// is in the process whose turn it is.
func (r *contestant) run(tb testing.TB, w workload, turn int, while time.Duration) (rate float64, tallies []tally) {
	tb.Helper()
	path := fmt.Sprint("/", w.op, jobs.Add(1))
	for i, p := range r.all {
		p.send(tb, job{Op: w.op, Callers: w.callersIn(i, turn), Bytes: w.bytes, Path: path, Addr: r.addrs[i], For: while})
	}
	for _, p := range r.all {
		awaitReady(tb, p.Process)
	}
	for _, p := range r.all {
		fmt.Fprintln(p.Stdin)
	}
	tallies = make([]tally, len(r.all))
	for i, p := range r.all {
		p.result(tb, &tallies[i])
		rate += float64(tallies[i].Calls) / while.Seconds()
	}
	return rate, tallies
}

// warmUp runs a workload until its rate has stopped rising: two seconds in a row are less than 5 % above the best before.
func (r *contestant) warmUp(tb testing.TB, w workload) {
	tb.Helper()
	for best, steady := 0.0, 0; steady < 2; steady++ {
		if rate, _ := r.run(tb, w, 0, time.Second); rate > 1.05*best {
			best, steady = rate, -1
		}
	}
}

// warmUpJava gives Java's compiler a minute of writes.
func (r *contestant) warmUpJava(tb testing.TB) {
	tb.Helper()
	for turn := range members {
		r.run(tb, workload{op: "write", callers: 64}, turn, 20*time.Second)
	}
}

// startContestants starts zk, and optionally the other systems that are
// installed.
func startContestants(tb testing.TB, alone bool) []*contestant {
	tb.Helper()
	zk, ports := startAll(tb, "zk", members)
	clients, _ := startAll(tb, "", members)
	remotes, _ := startAll(tb, "remote", members)
	systems := []*contestant{{"zk", zk, ports}, {"zk's clients", remotes, ports}, {"zk's port", clients, ports}}
	if alone {
		return systems
	}
	if err := zookeeper.Installed(); err == nil {
		r := &contestant{"ZooKeeper", clients, clientAddrs(openZooKeeper(tb, members))}
		r.warmUpJava(tb)
		systems = append(systems, r)
	} else {
		tb.Log("SKIPPED: ", err)
	}
	servers, addrs := startAll(tb, "etcd", members)
	return append(systems, &contestant{"etcd", servers, addrs})
}

var rows = flag.String("rivals.rows", "", "a regular expression that selects the rows of BenchmarkRivals")

// BenchmarkRivals measures three processes of each system, with their callers in them or, for clients, in three more. All run on this machine,
// with fsync on, and take turns. Each system is warmed up for each row, and Java's compiler gets a minute of writes before that. The table has
// the median rate of six rounds, its ratio to ZooKeeper's, and the 99th percentile of the latencies.
func BenchmarkRivals(b *testing.B) { compare(b, workloads, 6, startContestants(b, false)) }

// compare prints the table of some workloads.
func compare(b *testing.B, workloads []workload, rounds int, systems []*contestant) {
	names := make([]string, len(systems))
	for i, r := range systems {
		names[i] = r.name
	}
	fmt.Printf("\n| per second | %s |\n|---%s|\n", strings.Join(names, " | "), strings.Repeat("|--:", len(systems)))
	for _, w := range workloads {
		if !regexp.MustCompile(*rows).MatchString(w.name) {
			continue
		}
		for _, r := range systems {
			r.warmUp(b, w)
		}
		rates, tallies := make([][]float64, len(systems)), make([][]tally, len(systems))
		for turn := range rounds {
			for i, r := range systems {
				rate, more := r.run(b, w, turn, time.Second)
				rates[i], tallies[i] = append(rates[i], rate), append(tallies[i], more...)
			}
		}
		base, medians := 0.0, make([]float64, len(systems))
		for i, r := range systems {
			slices.Sort(rates[i])
			medians[i] = (rates[i][(rounds-1)/2] + rates[i][rounds/2]) / 2
			if r.name == "ZooKeeper" {
				base = medians[i]
			}
		}
		fmt.Print("| ", w.name)
		for i, r := range systems {
			fmt.Printf(" | %.0f", medians[i])
			if base > 0 && r.name != "ZooKeeper" {
				fmt.Printf(" (%.1f)", medians[i]/base)
			}
			fmt.Printf(", %.1f ms", millis(p99Of(tallies[i])))
		}
		fmt.Println(" |")
	}
}

func TestP99OfTallies(t *testing.T) {
	many, few := make([]time.Duration, 9900), make([]time.Duration, 200)
	for i := range few {
		few[i] = time.Duration(i + 1)
	}
	if got := p99Of([]tally{tallyOf(many), tallyOf(few)}); got < 98 || got > 100 { // call 9,999 of 10,100
		t.Errorf("p99: got %v, want 98 to 100", got)
	}
}

// Every workload makes progress on every system that is started.
func TestWorkloadsMakeProgress(t *testing.T) {
	for _, r := range startContestants(t, true) {
		for _, op := range []string{"write", "lock", "queue", "consume", "session"} {
			r.try(t, workload{op: op, callers: 6}, 0)
		}
	}
}

// try fails unless a workload makes progress. Each run is twice as long as the
// last, because the first call may wait for a hundred flushes of a slow disk.
func (r *contestant) try(t *testing.T, w workload, turn int) {
	t.Helper()
	const longest = 30 * time.Second
	for while := 100 * time.Millisecond; while < longest; while *= 2 {
		if rate, _ := r.run(t, w, turn, while); rate > 0 {
			return
		}
	}
	t.Fatalf("%s: no %s in runs of up to %v", r.name, w.op, longest)
}
