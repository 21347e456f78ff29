// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/wire"
)

var (
	largeMiB = flag.Int("large.mib", 200, "the size of BenchmarkLargeTree's tree")
	largeLog = flag.Int("large.log", 10, "the log after its snapshot, in percent of the tree")

	largeCommand = testproc.Role("large tree", largeSetup.serve)
)

const (
	largeValue    = 1000
	largeZnode    = largeValue + 80  // as Stats.SizeBytes counts it
	largeInMemory = largeValue + 220 // as docs/deploy.md counts it
	largeRate     = 800              // writes a second
	largeSessions = 40
)

// BenchmarkLargeTree has three processes with a large tree, and clients that
// keep writing. It restarts all members in turn. It restarts one more, which
// misses a snapshot of the leader. Then a fourth member joins.
//
// It prints a line for each start. "checksum" is the time for one plain pass over
// the newest snapshot and the log. "loading" is Stats.Loading, in which the
// member reads and checks them, and builds the tree. "ready" begins with the
// process.
func BenchmarkLargeTree(b *testing.B) {
	e := startLarge(b)
	e.load = startSteadyLoad(b, e.setups[0])
	fmt.Printf("%-24s %9s %9s %9s %9s %9s %9s %14s %9s\n",
		"start", "entries", "checksum", "loading", "ready", "snapshots", "writes/s", "longest write", "peak MiB")
	for i := range members {
		e.stop(i)
		e.measureStart("rolling restart", i)
	}

	leader := e.awaitLeader()
	away := (leader + 1) % members
	e.stop(away)
	e.ask(leader, "compact")
	e.measureStart("after a missed snapshot", away)

	e.load.report()
	e.measureStart("join", members)
	b.ReportMetric(float64(e.load.sessionsKept()), fmt.Sprint("sessions-kept/", largeSessions))
	b.ReportMetric(float64(e.peakMiB), "peak-MiB")
	b.ReportMetric(0, "ns/op")
}

// largeEnsemble is the processes of BenchmarkLargeTree.
type largeEnsemble struct {
	b       *testing.B
	setups  []largeSetup
	running map[int]*testproc.Process
	load    *steadyLoad
	peakMiB int // of any process
}

// startLarge starts three members, and gives them a snapshot and a log.
func startLarge(b *testing.B) *largeEnsemble {
	e := &largeEnsemble{b: b, running: map[int]*testproc.Process{}}
	znodes := *largeMiB * (1 << 20 / largeZnode)
	for _, s := range newSetups(b, "zk", members+1) {
		e.setups = append(e.setups, largeSetup{setup: s, Znodes: znodes, Overwrites: znodes / 100 * *largeLog})
	}
	for i, s := range e.setups[:members] {
		s.SnapshotBytes = 1 << 50 // snapshots of the growing tree would only take time
		e.running[i] = testproc.Start(b, largeCommand(s))
	}
	e.askAll("status")
	e.ask(e.awaitLeader(), "fill")
	e.askAll("compact")
	e.askAll("overwrite")
	return e
}

// ask has a member carry out a command of largeSetup.serve, once it is ready.
func (e *largeEnsemble) ask(i int, command string) largeStatus {
	fmt.Fprintln(e.running[i].Stdin, command)
	return e.answer(i)
}

// askAll asks all members at once, and returns how many snapshots they have sent.
func (e *largeEnsemble) askAll(command string) (sent int64) {
	for _, p := range e.running {
		fmt.Fprintln(p.Stdin, command)
	}
	for i := range e.running {
		sent += e.answer(i).SnapshotsSent
	}
	return sent
}

func (e *largeEnsemble) answer(i int) (st largeStatus) {
	ctx, cancel := context.WithTimeout(e.b.Context(), 10*time.Minute)
	defer cancel()
	line, err := e.running[i].ReadLine(ctx)
	if err := cmp.Or(err, json.Unmarshal([]byte(line), &st)); err != nil {
		e.b.Fatal(err)
	}
	e.peakMiB = max(e.peakMiB, st.PeakMiB)
	return st
}

func (e *largeEnsemble) awaitLeader() int {
	for i := 0; ; i = (i + 1) % members {
		if e.ask(i, "status").Leads {
			return i
		}
	}
}

// stop shuts a member down, and lets it miss a second of writes.
func (e *largeEnsemble) stop(i int) {
	stop(e.b, e.running[i])
	delete(e.running, i)
	time.Sleep(time.Second)
}

func (e *largeEnsemble) measureStart(name string, i int) {
	sentBefore := e.askAll("status")
	checksum := timeChecksum(e.b, e.setups[i].Dir)
	began := time.Now()
	e.running[i] = testproc.Start(e.b, largeCommand(e.setups[i]))
	st := e.ask(i, "status")
	ready := time.Since(began)
	time.Sleep(time.Second) // writes that the start has held up must count
	rate, longest := e.load.report()
	fmt.Printf("%-24s %9d %8.2fs %8.2fs %8.2fs %9d %9.0f %13.2fs %9d\n", name, st.Loaded, checksum.Seconds(),
		st.Loading.Seconds(), ready.Seconds(), e.askAll("status")-sentBefore, rate, longest.Seconds(), st.PeakMiB)
}

// timeChecksum reads the log and the newest snapshot in a member's directory.
func timeChecksum(b *testing.B, dir string) time.Duration {
	files, _ := filepath.Glob(filepath.Join(dir, "log", "*"))
	snapshots, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*.snapshot"))
	indexOf := func(file string) (index int) {
		fmt.Sscanf(filepath.Base(file), "%d-%d", new(int), &index)
		return index
	}
	if len(snapshots) > 0 {
		files = append(files, slices.MaxFunc(snapshots, func(x, y string) int { return indexOf(x) - indexOf(y) }))
	}
	began := time.Now()
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			b.Fatal(err)
		}
		_, err = io.Copy(crc32.New(crc32.MakeTable(crc32.Castagnoli)), f)
		if err := cmp.Or(err, f.Close()); err != nil {
			b.Fatal(err)
		}
	}
	return time.Since(began)
}

// steadyLoad is clients that write at largeRate until the benchmark ends.
type steadyLoad struct {
	leases []context.Context

	mu      sync.Mutex // guards the fields below
	since   time.Time
	writes  int
	longest time.Duration
}

func startSteadyLoad(b *testing.B, s largeSetup) *steadyLoad {
	ctx := b.Context()
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: s.Clients[:members]})
	if err != nil {
		b.Fatal(err)
	}
	var writers sync.WaitGroup
	b.Cleanup(func() {
		writers.Wait()
		client.Close()
	})
	l := &steadyLoad{since: time.Now()}
	for range largeSessions {
		session, err := client.NewSession(ctx, zk.SessionConfig{})
		if err != nil {
			b.Fatal(err)
		}
		l.leases = append(l.leases, session.Context())
		writers.Go(func() {
			if err := l.write(ctx, session, s.Znodes); ctx.Err() == nil {
				b.Error(err)
			}
		})
	}
	return l
}

// write returns its first error.
func (l *steadyLoad) write(ctx context.Context, s *zk.Session, znodes int) error {
	value := make([]byte, largeValue)
	for due := time.Now(); ; due = due.Add(largeSessions * time.Second / largeRate) {
		time.Sleep(time.Until(due))
		began := time.Now()
		if _, err := s.Set(ctx, largePath(rand.N(znodes)), value, zk.AnyVersion); err != nil {
			return err
		}
		l.mu.Lock()
		l.writes++
		l.longest = max(l.longest, time.Since(began))
		l.mu.Unlock()
	}
}

// report describes the writes since its last call.
func (l *steadyLoad) report() (perSecond float64, longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	perSecond, longest = float64(l.writes)/time.Since(l.since).Seconds(), l.longest
	l.since, l.writes, l.longest = time.Now(), 0, 0
	return perSecond, longest
}

// sessionsKept counts the sessions whose lease has never lapsed.
func (l *steadyLoad) sessionsKept() (kept int) {
	for _, lease := range l.leases {
		if lease.Err() == nil {
			kept++
		}
	}
	return kept
}

func largePath(i int) string { return fmt.Sprintf("/d%06d/n%06d", i/1000, i%1000) }

// largeSetup configures a process of BenchmarkLargeTree.
type largeSetup struct {
	setup
	Znodes, Overwrites int
	SnapshotBytes      int64
}

// largeStatus is how a process answers a command.
type largeStatus struct {
	Loading               time.Duration
	Loaded, SnapshotsSent int64
	PeakMiB               int
	Leads                 bool
}

// serve is the main function of a process. Each line of its input is a command.
func (s largeSetup) serve() error {
	debug.SetMemoryLimit(2*int64(s.Znodes)*largeInMemory + 100<<20) // as docs/deploy.md advises
	ctx, cfg := context.Background(), s.config()
	cfg.Peers, cfg.SnapshotBytes = cfg.Peers[:members], s.SnapshotBytes
	if s.N >= members {
		cfg.Peers, cfg.Join = nil, s.Peers[:members]
	}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		return err
	}
	if err := m.Ready(ctx); err != nil {
		return err
	}
	l, err := net.Listen("tcp", s.Clients[s.N])
	if err != nil {
		return err
	}
	port := &wire.Server{Member: m}
	go port.Serve(l)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch lines.Text() {
		case "fill":
			err = s.fill(ctx, m)
		case "overwrite":
			err = s.overwrite(ctx, m)
		case "compact":
			err = cmp.Or(m.Ready(ctx), m.Compact(ctx))
		}
		if err != nil {
			return err
		}
		st := m.Stats()
		json.NewEncoder(os.Stdout).Encode(largeStatus{st.Loading, st.Loaded, st.SnapshotsSent, peakResidentMiB(os.Getpid()), st.Role == zk.RoleLeader})
	}
	port.Close()
	return m.Shutdown(ctx)
}

func (s largeSetup) fill(ctx context.Context, m *zk.Member) error {
	const perTxn = 500
	value := make([]byte, largeValue)
	session, err := m.Session(ctx)
	for from := 0; from < s.Znodes && err == nil; from += perTxn {
		var ops []zk.Op
		for i := from; i < min(from+perTxn, s.Znodes); i++ {
			ops = append(ops, zk.OpCreate(largePath(i), value, zk.Parents))
		}
		_, err = session.Txn(ctx, ops...)
	}
	return err
}

// overwrite makes this member's share of the log. It has few callers, so that
// the entries are small, like those of steadyLoad.
func (s largeSetup) overwrite(ctx context.Context, m *zk.Member) error {
	const callers = 4
	value := make([]byte, largeValue)
	session, err := m.Session(ctx)
	if err != nil {
		return err
	}
	return repeat(callers, func(n int) bool { return n < s.Overwrites/members }, func(int, int) error {
		_, err := session.Set(ctx, largePath(rand.N(s.Znodes)), value, zk.AnyVersion)
		return err
	})
}
