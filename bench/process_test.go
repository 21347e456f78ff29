// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/testproc"
)

var jobsCommand = testproc.Role("jobs", serveJobs)

// setup is what a process is told before it starts: which member it is, if it is one.
type setup struct {
	System  string // "zk" or "etcd" is a member with callers inside, "remote" has zk's clients, "" ZooKeeper's
	N       int    // of its addresses
	Dir     string
	Peers   []string // where members reach each other
	Clients []string // where clients reach them
}

// job is what the callers in one process are to do for a while.
type job struct {
	Op      string // see callers; "memory" only asks for the bytes in use
	Callers int
	Path    string // nobody has used it before
	Addr    string // whom clients ask
	For     time.Duration
}

// place is where callers run.
type place interface {
	// connect opens a session, which ends with ctx if not before.
	connect(ctx context.Context, addr string) (session, error)
	close()
}

// session is what all systems have in common.
type session interface {
	create(path string) error
	set(path string, value []byte) error
	lock(path string) func() error // acquires it and gives it back
	queue(path string) (put, take func() error)
	close()
}

// serveJobs is the life of a process. It says "ready" when it can take jobs, and again when the callers of one have their sessions. At the next
// line they begin, and then it prints how often they have done it.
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
		if j.Op == "memory" {
			fmt.Println(memoryInUse())
		} else if err := j.serve(p, lines); err != nil {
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

func (j job) serve(p place, lines *bufio.Scanner) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	callers, sessions, err := j.callers(ctx, p)
	if err != nil {
		return err
	}
	fmt.Println("ready")
	lines.Scan()
	n, err := j.run(callers, func() {
		cancel()
		for _, s := range sessions {
			s.close()
		}
	})
	if err == nil {
		fmt.Println(n)
	}
	return err
}

// callers returns what each caller does again and again.
func (j job) callers(ctx context.Context, p place) (do []func() error, sessions []session, _ error) {
	value := make([]byte, 100)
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
		if j.Op != "write" || i < 10 { // more callers than that share sessions, as they do in a program
			s, err := p.connect(ctx, j.Addr)
			if err != nil {
				return nil, nil, err
			}
			sessions = append(sessions, s)
		}
		s := sessions[i%len(sessions)]
		switch j.Op {
		case "write":
			path := fmt.Sprintf("%s-%d-%d", j.Path, os.Getpid(), i)
			if err := s.create(path); err != nil {
				return nil, nil, err
			}
			do = append(do, func() error { return s.set(path, value) })
		case "lock":
			do = append(do, s.lock(j.Path))
		case "queue":
			put, take := s.queue(j.Path)
			do = append(do, func() error {
				if err := put(); err != nil {
					return err
				}
				return take()
			})
		}
	}
	return do, sessions, nil
}

// run has all callers at work, and counts once they have been for a fifth of the time. end lets those go that still wait then.
func (j job) run(callers []func() error, end func()) (n int64, _ error) {
	var done atomic.Int64
	var over atomic.Bool
	result := make(chan error)
	go func() {
		result <- repeat(len(callers), func(int) bool { return !over.Load() }, func(c, _ int) error {
			if err := callers[c](); err != nil && !over.Load() {
				return err
			}
			done.Add(1)
			return nil
		})
	}()
	time.Sleep(j.For / 5)
	before := done.Load()
	time.Sleep(j.For)
	n = done.Load() - before
	over.Store(true)
	end()
	return n, <-result
}

// newSetups describes the n members of a new ensemble.
func newSetups(tb testing.TB, system string, n int) (all []setup) {
	tb.Helper()
	var peers, clients []string
	for range n {
		peers, clients = append(peers, testproc.FreeAddr(tb)), append(clients, testproc.FreeAddr(tb))
	}
	for i := range n {
		all = append(all, setup{system, i, tb.TempDir(), peers, clients})
	}
	return all
}

// process is a started process that serves jobs.
type process struct{ *testproc.Process }

// startAll starts n processes of a system, which end with the benchmark. It
// returns them with the addresses for their clients.
func startAll(tb testing.TB, system string, n int) (all []process, clients []string) {
	tb.Helper()
	setups := newSetups(tb, system, n)
	for _, s := range setups {
		cmd := jobsCommand(s)
		// etcd's client warns of each call that ends with the job.
		cmd.Env = append(cmd.Env, "ETCD_CLIENT_DEBUG=fatal")
		p := testproc.Start(tb, cmd)
		tb.Cleanup(func() { stop(tb, p) })
		all = append(all, process{p})
	}
	for _, p := range all {
		awaitReady(tb, p.Process)
	}
	return all, setups[0].Clients
}

func (p process) send(tb testing.TB, j job) {
	tb.Helper()
	if err := json.NewEncoder(p.Stdin).Encode(j); err != nil {
		tb.Fatal(err)
	}
}

// result waits for the number with which the process ends a job.
func (p process) result(tb testing.TB) float64 {
	tb.Helper()
	n, err := strconv.ParseFloat(p.Line(tb), 64)
	if err != nil {
		tb.Fatal(err)
	}
	return n
}

func (p process) memory(tb testing.TB) float64 {
	tb.Helper()
	p.send(tb, job{Op: "memory"})
	return p.result(tb)
}

func awaitReady(tb testing.TB, p *testproc.Process) {
	tb.Helper()
	if line := p.Line(tb); line != "ready" {
		tb.Fatalf("a process says %q", line)
	}
}

// stop ends the input of a process, which must then exit without an error.
func stop(tb testing.TB, p *testproc.Process) {
	tb.Helper()
	p.Stdin.Close()
	if p.Wait(tb) != 0 {
		tb.Error(p)
	}
}
