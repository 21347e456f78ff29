// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

const (
	// steadyRate is the number of writes a second in the measured load.
	steadyRate = 1000

	// fullLoad is long enough that every ZooKeeper server takes a snapshot with
	// its default settings, which it does after 50,000 to 100,000 transactions.
	// A write is one transaction, and a lock is two.
	fullLoad = 90 * time.Second
)

// overwritesOf returns how many overwrites precede the second series of
// restarts. zk takes a snapshot when its log has grown as large as its last
// snapshot, and this many overwrites stay below that size.
func overwritesOf(znodes int) int { return znodes * 3 / 5 }

// millionSize says how much work BenchmarkMillion does on each system.
type millionSize struct {
	znodes int
	load   time.Duration
	rounds int // of each kind of restart
}

// millionRun takes one system through the steps of BenchmarkMillion.
type millionRun struct {
	millionSize
	tb      testing.TB
	system  string
	servers restartable
	scores  millionScores
}

// measure starts a system, and returns its figures. The servers keep running
// until tb ends.
func (size millionSize) measure(tb testing.TB, system string) millionScores {
	r := &millionRun{millionSize: size, tb: tb, system: system}
	switch {
	case system != "ZooKeeper":
		r.servers = startEmbeddedServers(tb, system)
	case size.load < fullLoad:
		r.servers = startZooKeeperServers(tb, fmt.Sprintf("snapCount=%.0f", steadyRate*size.load.Seconds()))
	default:
		r.servers = startZooKeeperServers(tb)
	}
	r.ask(r.leader(), job{Op: "populate"}, nil)
	r.emptyLogs()
	r.measureLoad()
	r.measureCollections()

	r.emptyLogs()
	for range r.rounds {
		r.measureRestart(&r.scores.restart, false)
	}
	r.overwrite()
	for range r.rounds {
		r.measureRestart(&r.scores.lateRestart, false)
	}
	for round := range r.rounds {
		if round > 0 {
			// zk's leader must have polled the member that has just joined, or
			// its 10 s would begin only some time after the kill. etcd derives
			// a member's ID from the current second, and never reuses an ID.
			time.Sleep(3 * time.Second)
		}
		r.measureRestart(&r.scores.catchUp, true)
	}
	return r.scores
}

// emptyLogs has each member of zk take a snapshot, so that no member has log
// entries to replay. It does nothing on the other systems.
func (r *millionRun) emptyLogs() {
	if r.system == "zk" {
		for i := range members {
			r.ask(i, job{Op: "snapshot"}, nil)
		}
	}
}

// measureLoad warms the servers up, and then measures their latencies and their
// memory under the steady load. It reports an error if the load did not span a
// snapshot on every server.
func (r *millionRun) measureLoad() {
	if r.system == "ZooKeeper" {
		r.steady(2*steadyRate, r.load/3, [members]time.Duration{}) // for Java's compiler
	} else {
		r.steady(steadyRate, r.load/30, [members]time.Duration{})
	}
	var snapshotAt [members]time.Duration
	switch r.system {
	case "zk":
		snapshotAt = [members]time.Duration{r.load / 4, r.load / 2, 3 * r.load / 4}
	case "etcd":
		snapshotAt[0] = r.load / 3
	}
	before := r.snapshotMarks()
	for i := range members {
		if err := resetPeakResident(r.servers.pid(i)); err != nil {
			r.tb.Fatal(err)
		}
	}
	writes, locks := r.steady(steadyRate, r.load, snapshotAt)
	peak := 0
	for i, mark := range r.snapshotMarks() {
		peak = max(peak, peakResidentMiB(r.servers.pid(i)))
		if mark <= before[i] {
			r.tb.Errorf("server %d took no snapshot during the load", i)
		}
	}
	r.scores.writeP50.add(millis(quantileOf(writes, 0.5)))
	r.scores.writeP99.add(millis(quantileOf(writes, 0.99)))
	r.scores.writeP999.add(millis(quantileOf(writes, 0.999)))
	r.scores.lockP99.add(millis(quantileOf(locks, 0.99)))
	r.scores.loadMiB.add(float64(peak))
}

// steady spreads an open-loop load evenly over the servers. The tallies that it
// returns contain every latency, because a sample is too coarse for the p99.9.
func (r *millionRun) steady(rate float64, length time.Duration, snapshotAt [members]time.Duration) (writes, locks []tally) {
	for i, at := range snapshotAt {
		r.send(i, job{Op: "steady", Rate: rate / members, For: length, Seed: uint64(i), Path: lockPrefix(i), SnapshotAt: at})
	}
	for i := range members {
		var took steadyLatencies
		r.receive(i, &took)
		writes = append(writes, tally{Calls: len(took.Writes), Quantiles: took.Writes})
		locks = append(locks, tally{Calls: len(took.Locks), Quantiles: took.Locks})
	}
	return writes, locks
}

// measureCollections measures what a garbage collection costs the program in
// which a server is embedded. It does nothing on ZooKeeper.
func (r *millionRun) measureCollections() {
	if r.system == "ZooKeeper" {
		return
	}
	for range r.rounds {
		var seconds float64
		r.ask(r.leader(), job{Op: "collect"}, &seconds)
		r.scores.collection.add(seconds)
	}
}

// overwrite makes many small writes. It reports an error if a member of zk takes
// a snapshot in the meantime, because that member's log would then be short.
func (r *millionRun) overwrite() {
	before := r.snapshotMarks()
	r.ask(r.leader(), job{Op: "overwrite", Callers: 256}, nil)
	if after := r.snapshotMarks(); r.system == "zk" && after != before {
		r.tb.Errorf("the members had taken %v snapshots before the overwrites and %v after them, want no change", before, after)
	}
}

// measureRestart kills a follower, optionally deletes its data, and starts it
// again. It measures the time from the start of the process until a new session
// on the follower has made a linearizable read. It then checks that the follower
// has the whole tree.
func (r *millionRun) measureRestart(into *restartScores, wipe bool) {
	i := (r.leader() + 1) % members
	r.servers.kill(i)
	if wipe {
		r.servers.wipe(i)
	}
	began := time.Now()
	r.servers.start(i)
	r.ask(i, job{Op: "probe"}, nil)
	into.seconds.add(time.Since(began).Seconds())
	into.peakMiB.add(float64(peakResidentMiB(r.servers.pid(i))))

	var znodes int
	if r.ask(i, job{Op: "count"}, &znodes); znodes != r.znodes {
		r.tb.Errorf("server %d has %d znodes after its restart (wiped: %v), want %d", i, znodes, wipe, r.znodes)
	}
}

// leader returns the index of the leader. The steps cause no election, so it
// fails the run if there is no leader.
func (r *millionRun) leader() int {
	for i := range members {
		if r.servers.leads(i) {
			return i
		}
	}
	r.tb.Fatal("no server is the leader")
	return -1
}

func (r *millionRun) snapshotMarks() (marks [members]int64) {
	for i := range marks {
		marks[i] = r.servers.snapshotMark(i)
	}
	return marks
}

// ask runs a job on server i, and decodes its result into result, which may be nil.
func (r *millionRun) ask(i int, j job, result any) {
	r.tb.Helper()
	r.send(i, j)
	r.receive(i, &result)
}

func (r *millionRun) send(i int, j job) {
	r.tb.Helper()
	p, addr := r.servers.callers(i)
	j.Addr, j.Znodes, j.Bytes = addr, r.znodes, 100
	p.send(r.tb, j)
}

// receive is like process.result, but allows for jobs that take minutes.
func (r *millionRun) receive(i int, result any) {
	r.tb.Helper()
	ctx, cancel := context.WithTimeout(r.tb.Context(), r.load+10*time.Minute)
	defer cancel()
	p, _ := r.servers.callers(i)
	line, err := p.ReadLine(ctx)
	if err == nil {
		err = json.Unmarshal([]byte(line), result)
	}
	if err != nil {
		r.tb.Fatalf("waiting for a job on server %d: %v", i, err)
	}
}
