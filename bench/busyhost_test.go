// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

var (
	busyFor      = flag.Duration("busy.for", 25*time.Second, "how long the hosts are busy")
	busyProcs    = flag.Int("busy.procs", 2, "GOMAXPROCS of each busy host")
	busyRequests = flag.Int("busy.requests", 150, "requests in flight on each host")
	busyCost     = flag.Duration("busy.cost", 5*time.Millisecond, "CPU time of a request")

	busyServerCommand = testproc.Role("busy server", busyServer.run)
)

// BenchmarkBusyHost keeps three instances of a service busy with requests that
// compute. Meanwhile each holds a lock in a session of 10 s, writes, and checks its
// readiness. The clients have three idle members. -v prints the instances' logs.
func BenchmarkBusyHost(b *testing.B) {
	for _, system := range []string{"members", "clients", "etcd"} {
		b.Run(system, func(b *testing.B) {
			var idle, addrs []string
			if system == "clients" {
				_, idle = startAll(b, "zk", 3)
			}
			var commands []*exec.Cmd
			for i, s := range newSetups(b, system, 3) {
				if idle != nil {
					s.Clients = idle
				}
				addrs = append(addrs, testproc.FreeAddr(b))
				commands = append(commands, busyServerCommand(busyServer{s, addrs[i], blocksIn(*busyCost)}))
			}
			runBusyHosts(b, commands, func() { sendRequests(b, addrs) })
		})
	}
}

func sendRequests(b *testing.B, addrs []string) {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *busyRequests}}
	defer client.CloseIdleConnections()
	var served atomic.Int64
	began := time.Now()
	more := func(int) bool { return time.Since(began) < *busyFor }
	testkit.Must(b, repeat(len(addrs)**busyRequests, more, func(caller, _ int) error {
		response, err := client.Get("http://" + addrs[caller%len(addrs)])
		if err != nil {
			return err
		}
		served.Add(1)
		return response.Body.Close()
	}))
	b.ReportMetric(float64(served.Load())/time.Since(began).Seconds(), "requests/s")
}

// busyServer is an instance whose HTTP handler computes.
type busyServer struct {
	Setup  setup
	Addr   string
	Blocks int // to hash for a request
}

func (s busyServer) run() error {
	g, err := s.Setup.openGuest(context.Background())
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", s.Addr)
	if err != nil {
		return err
	}
	go http.Serve(l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		for range s.Blocks {
			hashBlock()
		}
	}))
	return g.observe(func(context.Context) map[string]float64 { return nil })
}

var hashedBlock = make([]byte, 64<<10)

func hashBlock() { sha256.Sum256(hashedBlock) }

// blockTime is measured once, so that all systems get the same load.
var blockTime = sync.OnceValue(func() time.Duration {
	best := time.Hour
	for range 1000 {
		began := time.Now()
		hashBlock()
		best = min(best, time.Since(began))
	}
	return max(best, 1)
})

func blocksIn(cpu time.Duration) int { return int(cpu / blockTime()) }

// guest is a system in a busy process. It holds a lock.
type guest struct {
	source zk.SessionSource // nil for etcd
	lost   <-chan struct{}
	write  func() error
	ready  func() bool   // nil for a client
	term   func() uint64 // 0 for a client
}

func (s setup) openGuest(ctx context.Context) (g guest, err error) {
	lock := fmt.Sprint("/held/", s.N)
	switch s.System {
	case "etcd":
		return s.openEtcdGuest(ctx, lock)
	case "clients":
		g.source, err = wire.Open(ctx, wire.ClientConfig{Servers: s.Clients})
		g.term = func() uint64 { return 0 }
	default:
		var m *zk.Member
		m, err = zk.Open(ctx, s.config())
		g.source = m
		g.ready = func() bool { return m.Health(ctx).Ready == nil }
		g.term = func() uint64 { return m.RoleInfo().Term }
	}
	if err != nil {
		return g, err
	}
	held, err := recipes.NewLock(g.source, lock).Acquire(ctx)
	if err != nil {
		return g, err
	}
	g.lost = held.Lost()
	g.write = func() error {
		session, err := g.source.Session(ctx)
		if err == nil {
			_, err = session.Set(ctx, "/", nil, zk.AnyVersion)
		}
		return err
	}
	return g, nil
}

// openEtcdGuest calls the server without a socket, as zk's callers do. etcd counts as
// ready while it knows a leader, which is less than zk checks.
func (s setup) openEtcdGuest(ctx context.Context, lock string) (guest, error) {
	p, err := s.openEtcd()
	if err != nil {
		return guest{}, err
	}
	server := p.(*etcd).server.Server
	client := v3client.New(server)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	if err != nil {
		return guest{}, err
	}
	return guest{
		lost:  session.Done(),
		write: func() error { _, err := client.Put(ctx, "/", ""); return err },
		ready: func() bool { return server.Leader() != 0 },
		term:  server.Term,
	}, concurrency.NewMutex(session, lock).Lock(ctx)
}

// busyReport is what a process has seen while it was busy.
type busyReport struct {
	Writes, Laps          []time.Duration
	Checks, Unready, Lost int
	Terms                 uint64
	Load                  map[string]float64 // by unit
}

// observe runs load from one line of input to the next, and prints a busyReport. A
// write lasts until it has succeeded, even if that is after the load.
func (g guest) observe(load func(context.Context) map[string]float64) error {
	fmt.Println("ready")
	fmt.Scanln()
	ctx, stop := context.WithCancel(context.Background())
	var r busyReport
	var all sync.WaitGroup
	sample := func(fn func(began time.Time)) {
		all.Go(func() {
			for wait.Sleep(ctx, time.Second) {
				fn(time.Now())
			}
		})
	}
	sample(func(began time.Time) {
		for g.write() != nil {
			time.Sleep(10 * time.Millisecond)
		}
		r.Writes = append(r.Writes, time.Since(began))
	})
	sample(func(began time.Time) {
		runtime.Gosched()
		r.Laps = append(r.Laps, time.Since(began))
	})
	if g.ready != nil {
		sample(func(time.Time) {
			r.Checks++
			if !g.ready() {
				r.Unready++
			}
		})
	}
	first := g.term()
	all.Go(func() { r.Load = load(ctx) })
	fmt.Scanln()
	stop()
	all.Wait()
	r.Terms = g.term() - first
	select {
	case <-g.lost:
		r.Lost = 1
	default:
	}
	defer fmt.Scanln() // The others may still need this member.
	return json.NewEncoder(os.Stdout).Encode(r)
}

// runBusyHosts starts processes that call observe, and reports what they have seen
// during meanwhile.
func runBusyHosts(b *testing.B, commands []*exec.Cmd, meanwhile func()) {
	var hosts []process
	for _, cmd := range commands {
		cmd.Env = append(cmd.Env, fmt.Sprint("GOMAXPROCS=", *busyProcs))
		hosts = append(hosts, process{testproc.Start(b, cmd)})
	}
	for _, p := range hosts {
		awaitReady(b, p.Process)
	}
	signal := func() {
		for _, p := range hosts {
			fmt.Fprintln(p.Stdin)
		}
	}
	signal()
	meanwhile()
	signal()
	sum := busyReport{Load: map[string]float64{}}
	for i, p := range hosts {
		var r busyReport
		p.result(b, &r)
		sum.add(r)
		if testing.Verbose() {
			b.Logf("instance %d: writes %v\n%s", i, r.Writes, p.Stderr())
		}
	}
	b.ReportMetric(0, "ns/op")
	reportSpread(b, "write", sum.Writes)
	reportSpread(b, "lap", sum.Laps)
	b.ReportMetric(float64(sum.Lost), "locks-lost")
	if sum.Checks > 0 {
		b.ReportMetric(float64(sum.Terms), "elections")
		b.ReportMetric(100*float64(sum.Unready)/float64(sum.Checks), "%-unready")
	}
	for unit, n := range sum.Load {
		b.ReportMetric(n, unit)
	}
}

func (r *busyReport) add(other busyReport) {
	r.Writes, r.Laps = append(r.Writes, other.Writes...), append(r.Laps, other.Laps...)
	r.Checks += other.Checks
	r.Unready += other.Unready
	r.Lost += other.Lost
	r.Terms = max(r.Terms, other.Terms)
	for unit, n := range other.Load {
		r.Load[unit] += n
	}
}
