// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"cmp"
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var jobs atomic.Int64 // each job uses separate znodes

// workload is a row of the table.
type workload struct {
	name, op       string
	callers, bytes int
	znodes, reads  int  // see job
	apart          bool // see job
	where          placement
	round          time.Duration // how long BenchmarkRivals measures in each round; 0 means a second
	rate           float64       // of calls that arrive at random, per second; 0 means that each caller repeats its call
}

// placement says which processes have the callers.
type placement int

const (
	everywhere placement = iota
	together             // in each process in turn
	atLeader
	atFollower // in each follower in turn
)

var workloads = []workload{
	{name: "writes of 100 bytes, 1 caller on the leader", op: "write", callers: 1, where: atLeader},
	{name: "1 caller on a follower", op: "write", callers: 1, where: atFollower},
	{name: "64 callers", op: "write", callers: 64},
	{name: "1,024 callers", op: "write", callers: 1024},
	{name: "writes of 16 KiB, 64 callers", op: "write", callers: 64, bytes: 16 << 10},
	{name: "lock handoffs, 100 contenders", op: "lock", callers: 100},
	{name: "free locks, 1 caller", op: "lock", callers: 1, apart: true},
	{name: "free locks, 64 callers", op: "lock", callers: 64, apart: true},
	{name: "passages through a double barrier of 100", op: "barrier", callers: 100, round: 2 * time.Second},
	{name: "passages through a double barrier of 1,000", op: "barrier", callers: 1000, round: 6 * time.Second},
	{name: "items through queues of their own, 1 caller", op: "queue", callers: 1, apart: true},
	{name: "items through queues of their own, 64 callers", op: "queue", callers: 64, apart: true},
	{name: "items through a queue, 16 callers that put and take", op: "queue", callers: 16},
	{name: "8 producers and 8 consumers", op: "consume", callers: 8},
	{name: "the same, all in one process", op: "consume", callers: 8, where: together},
	{name: "sessions opened and closed, 16 callers", op: "session", callers: 16},
}

func (w workload) roundTime() time.Duration { return cmp.Or(w.round, time.Second) }

// spread returns how many callers each process has.
func (w workload) spread(turn, leader int) (callers [members]int) {
	switch w.where {
	case everywhere:
		for i := range callers {
			callers[i] = (w.callers + (i+turn)%members) / members
		}
	case together:
		callers[turn%members] = w.callers
	case atLeader:
		callers[leader] = w.callers
	case atFollower:
		callers[(leader+1+turn%(members-1))%members] = w.callers
	}
	return callers
}

// run runs a workload for a while, and returns its calls per second.
func (r *contestant) run(tb testing.TB, w workload, turn int, while time.Duration) (rate float64, tallies []tally) {
	tb.Helper()
	path := fmt.Sprint("/", w.op, jobs.Add(1))
	callers := w.spread(turn, max(r.leader(), 0)) // during an election any process will do
	for i, p := range r.all {
		j := job{Op: w.op, Callers: callers[i], Bytes: w.bytes, Znodes: w.znodes, Reads: w.reads, Path: path, Addr: r.addrs[i], For: while}
		j.Size, j.Apart = w.callers, w.apart
		j.Rate = w.rate * float64(callers[i]) / float64(w.callers)
		j.Seed = uint64(turn*members + i) // in a turn, all systems get the same arrivals
		if *traces != "" {
			j.Trace = filepath.Join(*traces, fmt.Sprintf("%s, %s, %d.trace", r.name, w.name, i))
		}
		p.send(tb, j)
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

// warmUp runs a workload until its rate has stopped rising: two rounds in a row are less than 5 % above the best before.
func (r *contestant) warmUp(tb testing.TB, w workload) {
	tb.Helper()
	for best, steady := 0.0, 0; steady < 2; steady++ {
		if rate, _ := r.run(tb, w, 0, w.roundTime()); rate > 1.05*best {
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

var (
	rows    = flag.String("rivals.rows", "", "a regular expression that selects the rows of BenchmarkRivals")
	columns = flag.String("rivals.systems", "zk,floor,zk's clients,floor's clients,zk's port,ZooKeeper,etcd",
		"the columns of BenchmarkRivals")
	traces = flag.String("rivals.traces", "", "a directory for execution traces of the callers' processes")
)

// BenchmarkRivals measures three processes of each system, with their callers in them or, for clients, in three more. All run on this machine,
// with fsync on, and take turns. Each system is warmed up for each row, and Java's compiler gets a minute of writes before that. The table has
// the median rate of six rounds, its ratio to ZooKeeper's, and the 99th percentile of the latencies.
func BenchmarkRivals(b *testing.B) {
	compare(b, workloads, 6, startContestants(b, strings.Split(*columns, ",")...))
}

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
		able := slices.DeleteFunc(slices.Clone(systems), func(r *contestant) bool { return r.can != nil && !r.can(w) })
		for _, r := range able {
			r.warmUp(b, w)
		}
		scores := takeTurns(b, w, rounds, w.roundTime(), able)
		fmt.Print("| ", w.name)
		for _, name := range names {
			fmt.Print(" | ", scores[name].cell(scores["ZooKeeper"]))
		}
		fmt.Println(" |")
	}
}

// takeTurns returns the scores of the systems in a workload, by name.
func takeTurns(b *testing.B, w workload, rounds int, while time.Duration, systems []*contestant) map[string]*score {
	scores := map[string]*score{}
	for _, r := range systems {
		scores[r.name] = &score{}
	}
	for turn := range rounds {
		for _, r := range systems {
			rate, tallies := r.run(b, w, turn, while)
			s := scores[r.name]
			s.rates = append(s.rates, rate)
			s.tallies = append(s.tallies, tallies...)
		}
	}
	return scores
}

// score is what one system has done in the rounds of a workload.
type score struct {
	rates   []float64 // or the times or sizes, in BenchmarkReading and BenchmarkMillion
	tallies []tally
}

func (s *score) add(figure float64) { s.rates = append(s.rates, figure) }

func (s *score) median() float64 {
	rates := slices.Sorted(slices.Values(s.rates))
	return (rates[(len(rates)-1)/2] + rates[len(rates)/2]) / 2
}

// cell formats a score with its ratio to base. Either may be nil.
func (s *score) cell(base *score) string {
	if s == nil {
		return ""
	}
	ratio := ""
	if base != nil && base != s {
		ratio = fmt.Sprintf(" (%.2f)", s.median()/base.median())
	}
	return fmt.Sprintf("%.0f%s, %.1f ms", s.median(), ratio, millis(quantileOf(s.tallies, 0.99)))
}

func TestLoneCallerIsPlacedByRole(t *testing.T) {
	for leader := range members {
		for turn := range members {
			on := workload{callers: 1, where: atLeader}.spread(turn, leader)
			off := workload{callers: 1, where: atFollower}.spread(turn, leader)
			if on[leader] != 1 || off[leader] != 0 || !slices.Contains(off[:], 1) {
				t.Errorf("leader %d: got %v and %v, want a caller on it and one beside it", leader, on, off)
			}
		}
	}
}

func TestP99OfTallies(t *testing.T) {
	many, few := make([]time.Duration, 9900), make([]time.Duration, 200)
	for i := range few {
		few[i] = time.Duration(i + 1)
	}
	if got := quantileOf([]tally{tallyOf(many), tallyOf(few)}, 0.99); got < 98 || got > 100 { // call 9,999 of 10,100
		t.Errorf("p99: got %v, want 98 to 100", got)
	}
}

// Every workload makes progress on every system that is started.
func TestWorkloadsMakeProgress(t *testing.T) {
	for _, r := range startContestants(t, "zk", "zk's clients", "zk's port") {
		for _, op := range []string{"write", "lock", "barrier", "queue", "consume", "session"} {
			r.try(t, workload{op: op, callers: 6}, 0)
		}
		for _, op := range []string{"lock", "queue"} {
			r.try(t, workload{op: op, callers: 6, apart: true}, 0)
		}
	}
}

// try fails unless a workload makes progress. Each run is twice as long as the
// last, because the first call may wait for a hundred flushes of a slow disk.
// It returns the tallies of the last.
func (r *contestant) try(t *testing.T, w workload, turn int) []tally {
	t.Helper()
	const longest = 30 * time.Second
	for while := 100 * time.Millisecond; while < longest; while *= 2 {
		if rate, tallies := r.run(t, w, turn, while); rate > 0 {
			return tallies
		}
	}
	t.Fatalf("%s: no %s in runs of up to %v", r.name, w.op, longest)
	return nil
}
