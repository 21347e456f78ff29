// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/trace"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
)

var jobsCommand = testproc.Role("jobs", serveJobs)

// setup configures a process before it starts: which member it is, if any.
type setup struct {
	System  string // see open; "remote" has zk's clients, "" ZooKeeper's
	N       int    // of its addresses
	Dir     string
	Peers   []string // where members reach each other
	Clients []string // where clients reach them
	Listen  string   // where this member listens, if its address in Peers is a relay's
	Joins   bool     // whether an etcd server without data joins a running cluster
}

// job is what the callers in one process are to do for a while.
type job struct {
	Op      string // see callers, serveAlone and serveMillion; "memory", "live" and "leads" are only questions
	Callers int
	Size    int    // of a "barrier": the callers of all processes
	Bytes   int    // of each write; 0 means 100
	Znodes  int    // of the tree that the job reads, in which each has Bytes; 0 if it needs none
	Reads   int    // the percentage of reads in a "mix"
	Path    string // unique to this job
	Apart   bool   // each caller has its own "lock" or "queue"
	Addr    string // the servers that clients connect to
	For     time.Duration
	Trace   string  // a file for an execution trace, or ""
	Rate    float64 // see workload
	Seed    uint64  // of the arrivals

	// SnapshotAt is how long after the start of a "steady" job the server takes
	// a snapshot. If it is 0, the job does not ask for a snapshot.
	SnapshotAt time.Duration
}

// place is where callers run.
type place interface {
	// connect opens a session, which closes at the latest when ctx is canceled.
	connect(ctx context.Context, addr string) (session, error)
	close()
}

// session is what all systems have in common.
type session interface {
	create(path string) error
	set(path string, value []byte) error
	lock(path string) func() error // acquires and releases it
	queue(path string) (put, take func() error)
	close()
}

// reader is a session that has linearizable reads.
type reader interface {
	// read may use spare, which is another session on the same server.
	read(path string, spare session) error
}

// serveJobs is the main function of a process. It prints "ready" when it can
// take jobs, and again when a job's callers have their sessions. They start at
// the next line of input, and then it prints their tally.
func serveJobs(s setup) error {
	p, err := s.open()
	if err != nil {
		return err
	}
	defer p.close()
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var j job
		if err := json.Unmarshal(lines.Bytes(), &j); err != nil {
			return err
		}
		switch j.Op {
		case "memory":
			fmt.Println(memoryInUse())
		case "live":
			fmt.Println(liveMemory())
		case "fill", "watch", "load":
			err = j.serveAlone(p, lines)
		case "populate", "steady", "overwrite", "touch", "probe", "count", "snapshot", "snapshots", "replace", "collect":
			err = j.serveMillion(p)
		case "leads":
			fmt.Println(p.(interface{ leads() bool }).leads())
		default:
			err = j.serve(p, lines)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", j.Op, err)
		}
	}
	return nil
}

// memoryInUse returns the bytes of heap and stacks after a garbage collection.
func memoryInUse() uint64 {
	var mem runtime.MemStats
	debug.FreeOSMemory()
	runtime.ReadMemStats(&mem)
	return mem.HeapInuse + mem.StackInuse
}

// liveMemory is memoryInUse without the gaps that earlier jobs have left in the heap, in which new objects would hide.
func liveMemory() uint64 {
	var mem runtime.MemStats
	runtime.GC()
	runtime.GC() // a sync.Pool survives one
	runtime.ReadMemStats(&mem)
	return mem.HeapAlloc + mem.StackInuse
}

func (j job) serve(p place, lines *bufio.Scanner) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	callers, sessions, err := j.callers(ctx, p)
	if err != nil {
		return err
	}
	if j.Trace != "" {
		file, err := os.Create(j.Trace)
		if err != nil {
			return err
		}
		defer file.Close()
		err = trace.Start(file)
		if err != nil {
			return err
		}
		defer trace.Stop()
	}
	fmt.Println("ready")
	lines.Scan()
	run := j.run
	if j.Rate > 0 {
		run = j.runAtRandom
	}
	done, err := run(callers, func() {
		cancel()
		for _, s := range sessions {
			s.close()
		}
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(done)
}

// tally is what the callers of one process have done.
type tally struct {
	Calls     int
	Quantiles []time.Duration // of their latencies, evenly spaced
	Used      usage
	Counted   time.Duration // longer than the job's For if the callers have held up the timer
}

func tallyOf(took []time.Duration) tally {
	slices.Sort(took)
	t, n := tally{Calls: len(took)}, min(len(took), 1000)
	for i := range n {
		t.Quantiles = append(t.Quantiles, took[(2*i+1)*len(took)/(2*n)])
	}
	return t
}

// quantileOf returns the latency that a share of the calls of all tallies do not exceed.
func quantileOf(tallies []tally, share float64) time.Duration {
	calls, weights := 0.0, map[time.Duration]float64{}
	for _, t := range tallies {
		calls += float64(t.Calls)
		for _, d := range t.Quantiles {
			weights[d] += float64(t.Calls) / float64(len(t.Quantiles))
		}
	}
	below := 0.0
	for _, d := range slices.Sorted(maps.Keys(weights)) {
		below += weights[d]
		if below >= share*calls {
			return d
		}
	}
	return 0
}

// callers returns the function that each caller repeats.
func (j job) callers(ctx context.Context, p place) (do []func() error, sessions []session, _ error) {
	if j.Znodes > 0 {
		return j.readers(ctx, p)
	}
	value := make([]byte, cmp.Or(j.Bytes, 100))
	for i := range j.Callers {
		if j.Op == "session" {
			do = append(do, func() error {
				s, err := p.connect(ctx, j.Addr)
				if err == nil {
					s.close()
				}
				return err
			})
			continue
		}
		if j.Op != "write" && j.Op != "barrier" || i < 10 { // additional callers share sessions, as they do in a program
			s, err := p.connect(ctx, j.Addr)
			if err != nil {
				return nil, nil, err
			}
			sessions = append(sessions, s)
		}
		s, path := sessions[len(sessions)-1], j.Path
		if j.Op == "write" || j.Op == "read" || j.Apart {
			path = fmt.Sprintf("%s-%d-%d", j.Path, os.Getpid(), i)
		}
		switch j.Op {
		case "write":
			s := sessions[i%len(sessions)]
			if err := s.create(path); err != nil {
				return nil, nil, err
			}
			do = append(do, func() error { return s.set(path, value) })
		case "read":
			spare, err := p.connect(ctx, j.Addr)
			if err != nil {
				return nil, nil, err
			}
			sessions = append(sessions, spare)
			if err := cmp.Or(s.create(path), s.set(path, value)); err != nil {
				return nil, nil, err
			}
			do = append(do, func() error { return s.(reader).read(path, spare) })
		case "lock":
			do = append(do, s.lock(path))
		case "barrier":
			do = append(do, sessions[i%len(sessions)].(participant).barrier(path, j.Size))
		case "queue":
			put, take := s.queue(path)
			do = append(do, func() error {
				if err := put(); err != nil {
					return err
				}
				return take()
			})
		case "consume":
			producer, err := p.connect(ctx, j.Addr)
			if err != nil {
				return nil, nil, err
			}
			sessions = append(sessions, producer)
			put, _ := producer.queue(j.Path)
			_, take := s.queue(j.Path)
			do = append(do, withProducer(ctx, put, take))
		}
	}
	return do, sessions, nil
}

// withProducer starts a producer that stays up to 25 items ahead of a consumer,
// until ctx is done. The consumer fails if the producer has.
func withProducer(ctx context.Context, put, take func() error) (consume func() error) {
	ahead := make(chan error, 25)
	go func() {
		for {
			select {
			case ahead <- put():
			case <-ctx.Done():
				close(ahead)
				return
			}
		}
	}()
	return func() error {
		if err := <-ahead; err != nil {
			return err
		}
		return take()
	}
}

// run starts all callers, and times their calls after a warm-up of a fifth of
// the duration. end cancels the calls that still wait afterwards.
func (j job) run(callers []func() error, end func()) (tally, error) {
	var counting, over atomic.Bool
	took := make([][]time.Duration, len(callers))
	result := make(chan error)
	go func() {
		result <- repeat(len(callers), func(int) bool { return !over.Load() }, func(c, _ int) error {
			began := time.Now()
			err := callers[c]()
			if over.Load() {
				return nil
			}
			if counting.Load() {
				took[c] = append(took[c], time.Since(began))
			}
			return err
		})
	}()
	time.Sleep(j.For / 5)
	before := usageSoFar()
	began := time.Now()
	counting.Store(true)
	time.Sleep(j.For)
	over.Store(true)
	counted := time.Since(began)
	used := usageSoFar().since(before)
	end()
	err := <-result
	done := tallyOf(slices.Concat(took...))
	done.Used, done.Counted = used, counted
	return done, err
}

// runAtRandom is like run, but the calls arrive at random times, and the callers
// take turns to make them.
func (j job) runAtRandom(callers []func() error, end func()) (tally, error) {
	defer end()
	took, err := j.openLoop(j.For/5, func(n int) error { return callers[n%len(callers)]() })
	return tallyOf(took), err
}

// openLoop makes calls that arrive as a Poisson process at the job's rate,
// whether or not earlier calls have returned. It returns the latencies of the
// calls that were due after the warm-up. A latency is measured from when the
// call was due, and every call is allowed to finish, so that a stall cannot hide
// the calls that it delays.
func (j job) openLoop(warmUp time.Duration, call func(n int) error) ([]time.Duration, error) {
	clock, err := newAlarm()
	if err != nil {
		return nil, err
	}
	defer clock.close()
	var (
		calls  sync.WaitGroup
		mu     sync.Mutex // guards took and failed
		took   []time.Duration
		failed error
	)
	random := rand.New(rand.NewPCG(j.Seed, 0))
	gap := func() time.Duration { return time.Duration(random.ExpFloat64() / j.Rate * float64(time.Second)) }
	began := time.Now()
	for n, at := 0, gap(); at < warmUp+j.For; n, at = n+1, at+gap() {
		planned := began.Add(at)
		if err = clock.waitUntil(planned); err != nil {
			break
		}
		calls.Go(func() {
			err := call(n)
			latency := time.Since(planned)
			mu.Lock()
			defer mu.Unlock()
			failed = cmp.Or(failed, err)
			if at >= warmUp {
				took = append(took, latency)
			}
		})
	}
	calls.Wait()
	return took, cmp.Or(err, failed)
}

// newSetups describes the n members of a new ensemble.
func newSetups(tb testing.TB, system string, n int) (all []setup) {
	tb.Helper()
	var peers, clients []string
	for range n {
		peers, clients = append(peers, testproc.FreeAddr(tb)), append(clients, testproc.FreeAddr(tb))
	}
	for i := range n {
		all = append(all, setup{System: system, N: i, Dir: tb.TempDir(), Peers: peers, Clients: clients})
	}
	return all
}

// process is a started process that serves jobs.
type process struct{ *testproc.Process }

// startAll starts n processes of a system, which end with the benchmark. It
// returns them with the addresses for their clients.
func startAll(tb testing.TB, system string, n int) (all []process, clients []string) {
	tb.Helper()
	return startSetups(tb, newSetups(tb, system, n))
}

// startSetups is startAll for the given members.
func startSetups(tb testing.TB, setups []setup) (all []process, clients []string) {
	tb.Helper()
	for _, s := range setups {
		p := s.start(tb)
		tb.Cleanup(func() { stop(tb, p.Process) })
		all = append(all, p)
	}
	for _, p := range all {
		awaitReady(tb, p.Process)
	}
	return all, setups[0].Clients
}

// start starts a process without waiting until it is ready. If the process is
// still running when the benchmark ends, it is killed.
func (s setup) start(tb testing.TB) process {
	tb.Helper()
	cmd := jobsCommand(s)
	// etcd's client warns about each call that is canceled at the end of the job.
	cmd.Env = append(cmd.Env, "ETCD_CLIENT_DEBUG=fatal")
	return process{testproc.Start(tb, cmd)}
}

func (p process) send(tb testing.TB, j job) {
	tb.Helper()
	if err := json.NewEncoder(p.Stdin).Encode(j); err != nil {
		tb.Fatal(err)
	}
}

// result waits for the line with which the process ends a job, and decodes it.
func (p process) result(tb testing.TB, into any) {
	tb.Helper()
	if err := json.Unmarshal([]byte(p.Line(tb)), into); err != nil {
		tb.Fatal(err)
	}
}

func (p process) memory(tb testing.TB) (bytes float64) {
	tb.Helper()
	p.send(tb, job{Op: "memory"})
	p.result(tb, &bytes)
	return bytes
}

func (p process) leads(tb testing.TB) (does bool) {
	tb.Helper()
	p.send(tb, job{Op: "leads"})
	p.result(tb, &does)
	return does
}

func awaitReady(tb testing.TB, p *testproc.Process) {
	tb.Helper()
	if line := p.Line(tb); line != "ready" {
		tb.Fatalf("a process says %q, want %q", line, "ready")
	}
}

// stop ends the input of a process, which must then exit without an error.
func stop(tb testing.TB, p *testproc.Process) {
	tb.Helper()
	p.Stdin.Close()
	if p.Wait(tb) != 0 {
		tb.Errorf("the process failed: got %v, want exit code 0", p)
	}
}
