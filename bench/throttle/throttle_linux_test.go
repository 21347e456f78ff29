// SPDX-License-Identifier: Apache-2.0

package throttle

import (
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
)

var runFor = flag.Duration("throttle.for", 75*time.Second, "how long the jobs run on each kind of host")

func TestMain(m *testing.M) {
	testproc.RunRole()
	m.Run()
}

// load is what each voter of one ensemble has to do.
type load struct {
	Name             string
	Voters, Workers  int
	Session, Timeout time.Duration
	Queues           [][]job // each has its own Work
}

func loads() []load {
	const s = time.Second
	times := func(n int, j job) []job { return slices.Repeat([]job{j}, n) }
	short, waiting := times(500, job{CPU: 400 * time.Millisecond}), times(4000, job{Wait: 2 * s})
	return []load{
		{"short", 1, 40, 10 * s, 8 * s, [][]job{short}},
		{"long", 3, 100, 10 * s, 60 * s, [][]job{times(200, job{CPU: 3 * s})}},
		{"very long", 5, 100, 10 * s, 0, [][]job{times(200, job{CPU: 30 * s})}},
		{"short session", 5, 100, 4 * s, 0, [][]job{times(200, job{CPU: 30 * s})}},
		{"parallel", 1, 40, 10 * s, 20 * s, [][]job{times(200, job{CPU: 400 * time.Millisecond, Helpers: 3})}},
		{"waiting", 1, 50, 10 * s, 0, [][]job{waiting}},
		{"behind sleepers", 1, 50, 10 * s, 0, [][]job{append(times(20, job{Wait: time.Hour}), waiting...)}},
		{"parents", 3, 50, 10 * s, 0, [][]job{times(40, job{Parent: true})}},
		{"two queues", 1, 50, 10 * s, 12 * s, [][]job{short, waiting}},
	}
}

// fails reports whether a run has missed an aim of the throttle. That fails no benchmark,
// because some loads are too much for a busy host.
func (l load) fails(figures map[string]float64) bool {
	jobs := slices.Concat(l.Queues...)
	last := jobs[len(jobs)-1]
	switch {
	case figures["locks-lost"]+figures["interrupted"] > 0:
		return true
	case last.Parent:
		return figures["parents"] < float64(l.Voters*len(jobs))
	case last.Wait > 0 && figures["waited"]*last.Wait.Seconds() < runFor.Seconds()*float64(l.Workers)/5:
		return true // They had less than a fifth of the workers.
	}
	return figures["timed-out"] > figures["computed"]/10
}

// BenchmarkThrottle runs all loads at once, each in its own processes. The host's goroutines
// compute from a second before Work starts, and their number may change every three seconds.
func BenchmarkThrottle(b *testing.B) {
	for _, host := range []struct {
		name       string
		goroutines []int
	}{{"idle", []int{0}}, {"busy", []int{16}}, {"varying", []int{8, 16, 24, 12, 20}}} {
		b.Run(host.name, func(b *testing.B) {
			var ensembles [][]*testproc.Process
			for _, l := range loads() {
				ensembles = append(ensembles, start(b, l, host.goroutines))
			}
			all := slices.Concat(ensembles...)
			for _, p := range all {
				p.Line(b)
			}
			for _, p := range all {
				fmt.Fprintln(p.Stdin)
			}
			time.Sleep(*runFor)
			for _, p := range all {
				fmt.Fprintln(p.Stdin)
			}
			for i, l := range loads() {
				figures := collect(b, ensembles[i])
				if l.fails(figures) {
					figures["FAILED"] = 1
				}
				b.Run(l.Name, func(b *testing.B) {
					for unit, n := range figures {
						b.ReportMetric(n, unit)
					}
				})
			}
		})
	}
}

func start(b *testing.B, l load, host []int) (voters []*testproc.Process) {
	var peers []zk.Peer
	for i := range l.Voters {
		peers = append(peers, zk.Peer{ID: fmt.Sprint(i), Addr: testproc.FreeAddr(b)})
	}
	for _, p := range peers {
		cmd := instanceCommand(instance{p.ID, b.TempDir(), l.Name, peers, host})
		cmd.Env = append(cmd.Env, "GOMAXPROCS=2")
		voters = append(voters, testproc.Start(b, cmd))
	}
	return voters
}

// collect adds up the voters' counts, and takes the worst of their other figures.
func collect(b *testing.B, voters []*testproc.Process) map[string]float64 {
	figures := map[string]float64{"ns/op": 0}
	for _, p := range voters {
		var r report
		if err := json.Unmarshal([]byte(p.Line(b)), &r); err != nil {
			b.Fatal(err)
		}
		if testing.Verbose() && r.Counts["locks-lost"] > 0 {
			b.Log(p)
		}
		for unit, n := range r.Counts {
			figures[unit] += n
		}
		for unit, n := range r.Worst {
			figures[unit] = max(figures[unit], n)
		}
	}
	return figures
}
