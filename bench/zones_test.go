// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	zonesRoundTrips = flag.String("zones.rtt", "2ms,20ms", "the round trips between the members in BenchmarkZones")
	zonesSystems    = flag.String("zones.systems", "zk,etcd,ZooKeeper", "the columns of BenchmarkZones")
	zonesRounds     = flag.Int("zones.rounds", 3, "the rounds of each cell of BenchmarkZones")
	zonesFor        = flag.Duration("zones.for", 800*time.Millisecond, "the length of a round of BenchmarkZones")
)

// In the rows with a rate, the calls take turns among the callers' sessions and znodes.
var zonesWorkloads = []workload{
	{name: "writes of 100 bytes, 1 caller on the leader", op: "write", callers: 1, where: atLeader},
	{name: "1 caller on a follower", op: "write", callers: 1, where: atFollower},
	{name: "200 writes a second, at random", op: "write", callers: 6, rate: 200},
	{name: "2,000 writes a second, at random", op: "write", callers: 6, rate: 2000},
	{name: "1,000 linearizable reads a second, at random", op: "read", callers: members, rate: 1000},
	{name: "writes of 16 KiB, 64 callers", op: "write", callers: 64, bytes: 16 << 10},
}

// BenchmarkZones measures three processes of each system with delayed links between them, and callers that are next to
// their member. All run on this machine, with fsync on, and take turns. A table for each round trip has the median and
// the 99th percentile of the latencies of all rounds, and for many callers the median rate.
//
// Each round trip has processes of its own, because zk remembers how near its members were. Each system first gets
// some seconds of reads, and a round of each row that does not count. Java's compiler gets a minute of writes.
func BenchmarkZones(b *testing.B) {
	if runtime.GOOS != "linux" {
		b.Skip("SKIPPED: the delays and arrivals need Linux's precise timers")
	}
	var roundTrips []time.Duration
	for text := range strings.SplitSeq(*zonesRoundTrips, ",") {
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 {
			b.Fatalf("-zones.rtt has %q, want a duration such as 2ms", text)
		}
		roundTrips = append(roundTrips, d)
	}
	names := strings.Split(*zonesSystems, ",")
	for _, name := range names {
		if !slices.Contains([]string{"zk", "etcd", "ZooKeeper"}, name) {
			b.Fatalf("-zones.systems has %q, want zk, etcd or ZooKeeper", name)
		}
	}
	if *zonesRounds < 1 || *zonesFor <= 0 {
		b.Fatalf("got %d rounds of %v, want both above zero", *zonesRounds, *zonesFor)
	}
	for _, d := range roundTrips {
		b.Run(d.String(), func(b *testing.B) { compareLatencies(b, d, startLinked(b, newLinks(b, d), names...)) })
	}
}

// compareLatencies prints the table of one round trip.
func compareLatencies(b *testing.B, roundTrip time.Duration, systems []*contestant) {
	fmt.Printf("\n| round trip of %v: p50 / p99 in ms", roundTrip)
	for _, r := range systems {
		r.run(b, workload{op: "read", callers: 30}, 0, 3*time.Second)
		fmt.Print(" | ", r.name)
	}
	fmt.Printf(" |\n|---%s|\n", strings.Repeat("|--:", len(systems)))
	for _, w := range zonesWorkloads {
		takeTurns(b, w, 1, *zonesFor, systems) // the warm-up
		scores := takeTurns(b, w, *zonesRounds, *zonesFor, systems)
		fmt.Print("| ", w.name)
		for _, r := range systems {
			fmt.Print(" | ", scores[r.name].latencyCell(w))
		}
		fmt.Println(" |")
	}
}

// latencyCell formats a score's latencies, and its rate if they do not imply it and the workload does not set it.
func (s *score) latencyCell(w workload) string {
	cell := fmt.Sprintf("%.1f / %.1f", millis(quantileOf(s.tallies, 0.5)), millis(quantileOf(s.tallies, 0.99)))
	if w.rate == 0 && w.callers > 1 {
		cell += fmt.Sprintf(", %.0f a second", s.median())
	}
	return cell
}

// Each call needs a quorum, so one that is quicker than the round trip has bypassed the links, or is not linearizable.
func TestZonesWorkloadsMakeProgressOverTheLinks(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	r := startLinked(t, newLinks(t, roundTrip), "zk")[0]
	for _, w := range zonesWorkloads {
		w.callers = min(w.callers, members) // they open their sessions one after the other
		if got := quantileOf(r.try(t, w, 0), 0.1); got < roundTrip {
			t.Errorf("%s: a tenth of the calls took up to %v, want at least %v", w.name, got, roundTrip)
		}
	}
}

// No call returns before hundreds have begun, so a driver that waits for each never gets that far.
func TestArrivalsDoNotWaitForEarlierCalls(t *testing.T) {
	j := job{Rate: 10_000, For: 100 * time.Millisecond}
	var begun atomic.Int64
	enough := make(chan struct{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done, err := j.runAtRandom([]func() error{func() error {
		if begun.Add(1) == 800 {
			close(enough)
		}
		select {
		case <-enough:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}}, func() {})
	if err != nil || done.Calls < 900 || done.Calls > 1100 {
		t.Errorf("got %d calls and the error %v, want about 1,000 after the warm-up and no error", done.Calls, err)
	}
}
