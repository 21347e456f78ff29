// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dustin/go-humanize"
)

var (
	millionZnodes = flag.Int("million.znodes", 1_000_000, "the number of znodes in BenchmarkMillion")
	millionFor    = flag.Duration("million.for", fullLoad,
		"the length of BenchmarkMillion's load; below the default, ZooKeeper's snapCount is lowered so that it still takes a snapshot")
	millionRounds  = flag.Int("million.rounds", 3, "the rounds of each kind of restart in BenchmarkMillion")
	millionSystems = flag.String("million.systems", strings.Join(millionRivals, ","), "the columns of BenchmarkMillion")

	millionRivals = []string{"zk", "ZooKeeper", "etcd"}
)

// BenchmarkMillion compares zk, ZooKeeper and etcd on a tree of a million znodes
// of 100 bytes. Each system has three server processes with fsync on, and only
// one system runs at a time. The callers of zk and etcd run inside the servers'
// processes, and ZooKeeper's callers run in three additional processes.
//
// The benchmark first measures latencies and resident memory under an open-loop
// load of 1,000 writes and 100 uncontended locks a second. During the load, the
// members of zk are told to take a snapshot one after another, ZooKeeper takes
// its snapshots by itself, and etcd compacts its history once.
// After the load, it measures the CPU time of a garbage collection in the
// leader's process, for zk and etcd.
//
// It then kills a follower with SIGKILL, and measures how long the follower
// takes to serve clients again, in three situations:
//
//   - After the load. The members of zk have just taken a snapshot, which is
//     their best case.
//   - After three overwrites for every five znodes. The members of zk have to
//     replay all of these writes from their logs.
//   - After the follower's data has been deleted. The time includes neither the
//     10 s that zk waits before it replaces a member, nor the calls that remove
//     and add a member of etcd. etcd receives a trickle of writes in the
//     meantime, because its new member may not become ready without them, and
//     that member is called directly instead of through its client port.
//
// Each cell of the table has a figure and its ratio to ZooKeeper's figure, and
// lower is better. For a restart, the figure is the median of the rounds, and is
// followed by half their range. A run takes about ten minutes.
func BenchmarkMillion(b *testing.B) {
	if runtime.GOOS != "linux" {
		b.Skip("SKIPPED: the arrivals need Linux's precise timers, and the resident memory is read from /proc")
	}
	size := millionSize{znodes: *millionZnodes, load: *millionFor, rounds: *millionRounds}
	if size.znodes < 1 || size.load < time.Second || size.rounds < 1 {
		b.Fatalf("got %d znodes, a load of %v and %d rounds, want at least 1, 1s and 1", size.znodes, size.load, size.rounds)
	}
	systems := strings.Split(*millionSystems, ",")
	for _, system := range systems {
		if !slices.Contains(millionRivals, system) {
			b.Fatalf("-million.systems has %q, want zk, ZooKeeper or etcd", system)
		}
	}
	var columns []millionColumn
	for _, system := range systems {
		b.Run(system, func(b *testing.B) { // the cleanup stops this system before the next one starts
			columns = append(columns, millionColumn{system, size.measure(b, system)})
		})
	}
	if len(columns) > 0 {
		fmt.Print("\n", millionTable(size.znodes, columns))
	}
}

// millionScores holds the figures of one system. Latencies are in milliseconds.
type millionScores struct {
	writeP50, writeP99, writeP999, lockP99, loadMiB score
	collection                                      score // in seconds; empty for ZooKeeper
	restart, lateRestart, catchUp                   restartScores
}

// restartScores holds the rounds of one kind of restart.
type restartScores struct{ seconds, peakMiB score }

type millionColumn struct {
	system string
	millionScores
}

type millionRow struct {
	name  string
	score *score
}

// rows returns the figures in the order of the table.
func (s *millionScores) rows(znodes int) []millionRow {
	overwrites := humanize.Comma(int64(overwritesOf(znodes)))
	return []millionRow{
		{"write latency, p50, ms", &s.writeP50},
		{"write latency, p99, ms", &s.writeP99},
		{"write latency, p99.9, ms", &s.writeP999},
		{"latency of acquiring and releasing a lock, p99, ms", &s.lockP99},
		{"peak resident memory of a server under the load, MiB", &s.loadMiB},
		{"CPU time of one garbage collection, s", &s.collection},
		{"a follower restarts, just after a snapshot for zk, s", &s.restart.seconds},
		{"its peak resident memory, MiB", &s.restart.peakMiB},
		{"a follower restarts after " + overwrites + " more writes, s", &s.lateRestart.seconds},
		{"its peak resident memory, MiB", &s.lateRestart.peakMiB},
		{"an empty member catches up, s", &s.catchUp.seconds},
		{"its peak resident memory, MiB", &s.catchUp.peakMiB},
	}
}

// millionTable formats the figures of the systems as a Markdown table.
func millionTable(znodes int, columns []millionColumn) string {
	var table strings.Builder
	fmt.Fprintf(&table, "| %s znodes", humanize.Comma(int64(znodes)))
	rows := map[string][]millionRow{}
	for _, c := range columns {
		rows[c.system] = c.rows(znodes)
		fmt.Fprint(&table, " | ", c.system)
	}
	fmt.Fprintf(&table, " |\n|---%s|\n", strings.Repeat("|--:", len(columns)))
	for i, row := range new(millionScores).rows(znodes) {
		var base *score
		if zooKeeper, ok := rows["ZooKeeper"]; ok && len(zooKeeper[i].score.rates) > 0 {
			base = zooKeeper[i].score
		}
		fmt.Fprint(&table, "| ", row.name)
		for _, c := range columns {
			switch s := rows[c.system][i].score; len(s.rates) {
			case 0:
				fmt.Fprint(&table, " |")
			case 1:
				fmt.Fprint(&table, " | ", s.ratioCell(base))
			default:
				fmt.Fprint(&table, " | ", s.spreadCell(base))
			}
		}
		table.WriteString(" |\n")
	}
	return table.String()
}

// The steps themselves fail the test if the load does not span a snapshot on
// every server, or if a restarted or wiped server lacks a part of the tree.
func TestMillionRunsEveryStepOnASmallTree(t *testing.T) {
	size := millionSize{znodes: 2550, load: 2 * time.Second, rounds: 1} // the last directory and transaction are not full
	for _, system := range millionRivals {
		t.Run(system, func(t *testing.T) {
			s := size.measure(t, system)
			for i, row := range s.rows(size.znodes) {
				if strings.HasSuffix(row.name, "MiB") && runtime.GOOS != "linux" ||
					row.score == &s.collection && system == "ZooKeeper" {
					continue
				}
				if got := row.score.rates; len(got) != 1 || got[0] <= 0 {
					t.Fatalf("row %d (%s): got %v, want one figure above 0", i, row.name, got)
				}
			}
			if p50, p99, p999 := s.writeP50.median(), s.writeP99.median(), s.writeP999.median(); p50 >= p99 || p99 > p999 {
				t.Errorf("got a p50 of %v, a p99 of %v and a p99.9 of %v, want them to rise", p50, p99, p999)
			}
		})
	}
}

func TestMillionTable(t *testing.T) {
	column := func(system string, figure float64) millionColumn {
		c := millionColumn{system: system}
		for _, row := range c.rows(0) {
			row.score.add(figure)
		}
		c.lateRestart.seconds.add(2 * figure)
		c.lateRestart.seconds.add(3 * figure)
		return c
	}
	both := []millionColumn{column("zk", 1), column("ZooKeeper", 4)}
	both[1].collection = score{}
	for _, tt := range []struct {
		columns []millionColumn
		want    string
	}{
		{both, "| 1,000,000 znodes | zk | ZooKeeper |\n|---|--:|--:|\n| write latency, p50, ms | 1 (0.25) | 4 |\n"},
		{both, "| a follower restarts after 600,000 more writes, s | 2 (0.25) ±50 % | 8 ±50 % |\n"},
		{both, "| CPU time of one garbage collection, s | 1 | |\n"},
		{both[:1], "| write latency, p99, ms | 1 |\n"},
	} {
		if got := millionTable(1_000_000, tt.columns); !strings.Contains(got, tt.want) {
			t.Errorf("got the table\n%s\nwant it to contain\n%s", got, tt.want)
		}
	}
}
