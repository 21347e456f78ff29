// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
)

// podSetup configures an instance as a Kubernetes Deployment would: with
// discovery and a secret, and without a directory.
type podSetup struct {
	ID, Addr, Secret string
	Addrs            string // a file with the addresses of all instances
}

// podOrder is what an instance is to do: see podOrder.serve.
type podOrder struct {
	Op             string
	Callers, Calls int
	Pause          time.Duration // after each call
}

// podReport is an instance's answer to an order.
type podReport struct {
	Leader bool
	CPU    time.Duration // since its start
}

var podCommand = testproc.Role("pod", runPod)

// runPod is the main function of an instance. It starts at its first line of
// input, takes a lock, and then serves orders. It fails if it loses the lock.
func runPod(s podSetup) error {
	ctx, lines := context.Background(), bufio.NewScanner(os.Stdin)
	fmt.Println("ready")
	lines.Scan()
	m, err := zk.Open(ctx, zk.Config{
		ID: s.ID, Addr: s.Addr, Secret: transport.Secret(s.Secret), Logger: slog.New(slog.DiscardHandler),
		Discover: discover.Func(func(context.Context) ([]string, error) {
			addrs, err := os.ReadFile(s.Addrs)
			return strings.Fields(string(addrs)), err
		}),
	})
	if err != nil {
		return err
	}
	defer m.Close()
	held, err := recipes.NewLock(m, "/pods/"+s.ID).Acquire(ctx)
	if err != nil {
		return err
	}
	fmt.Println("ready")
	for lines.Scan() {
		var o podOrder
		if err := json.Unmarshal(lines.Bytes(), &o); err != nil {
			return err
		}
		if err := held.Err(); err != nil {
			return err
		}
		if err := o.serve(ctx, m, held); err != nil {
			return fmt.Errorf("%s: %w", o.Op, err)
		}
		json.NewEncoder(os.Stdout).Encode(podReport{m.Stats().Role == zk.RoleLeader, processorTime()})
	}
	return nil
}

// serve carries out an order. Without an Op, its calls only pause.
func (o podOrder) serve(ctx context.Context, m *zk.Member, held *recipes.Held) error {
	queue := recipes.NewQueue[int](m, "/jobs")
	call := func() error { return nil }
	switch o.Op {
	case "shut down":
		return m.Shutdown(ctx)
	case "work":
		go queue.Work(ctx, 4, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error { return nil })
	case "put":
		call = func() error { return queue.Put(ctx, 0) }
	case "write":
		call = func() error {
			_, err := held.Session().Set(ctx, "/pods", make([]byte, valueSize), zk.AnyVersion)
			return err
		}
	}
	return repeat(o.Callers, func(i int) bool { return i < o.Calls }, func(int, int) error {
		defer time.Sleep(o.Pause)
		return call()
	})
}

// fleet is the instances of a service, each in its own process.
type fleet struct {
	testing.TB
	common  podSetup
	pods    []*testproc.Process
	addrs   []string // of pods
	started int
}

// grow starts n instances at once, and returns how long it takes until all have
// their locks.
func (f *fleet) grow(n int) time.Duration {
	f.Helper()
	for range n {
		s := f.common
		s.ID, s.Addr = fmt.Sprint("pod-", f.started), testproc.FreeAddr(f)
		f.pods, f.addrs = append(f.pods, testproc.Start(f, podCommand(s))), append(f.addrs, s.Addr)
		f.started++
	}
	fresh, next := f.pods[len(f.pods)-n:], f.common.Addrs+".next"
	if err := os.WriteFile(next, []byte(strings.Join(f.addrs, "\n")), 0o600); err != nil {
		f.Fatal(err)
	}
	if err := os.Rename(next, f.common.Addrs); err != nil {
		f.Fatal(err)
	}
	for _, p := range fresh {
		awaitReady(f, p)
	}
	began := time.Now()
	for _, p := range fresh {
		fmt.Fprintln(p.Stdin)
	}
	for _, p := range fresh {
		awaitReady(f, p)
	}
	return time.Since(began)
}

func (f *fleet) ask(p *testproc.Process, o podOrder) (r podReport) {
	f.Helper()
	if err := json.NewEncoder(p.Stdin).Encode(o); err != nil {
		f.Fatal(err)
	}
	process{p}.result(f, &r)
	return r
}

// leaderCost has the leader or another instance serve an order, and returns the
// leader's processor time for each call.
func (f *fleet) leaderCost(o podOrder, onLeader bool) time.Duration {
	f.Helper()
	at := -1
	for at < 0 {
		at = slices.IndexFunc(f.pods, func(p *testproc.Process) bool { return f.ask(p, podOrder{}).Leader })
	}
	leader, caller := f.pods[at], f.pods[(at+1)%len(f.pods)]
	if onLeader {
		caller = leader
	}
	before := f.ask(leader, podOrder{}).CPU
	f.ask(caller, o)
	return (f.ask(leader, podOrder{}).CPU - before) / time.Duration(o.Calls)
}

// roll replaces the instances one by one. Each shuts down once its successor is ready.
func (f *fleet) roll() time.Duration {
	f.Helper()
	began := time.Now()
	for range len(f.pods) {
		f.grow(1)
		f.ask(f.pods[0], podOrder{Op: "shut down"})
		stop(f, f.pods[0])
		f.pods, f.addrs = f.pods[1:], f.addrs[1:]
	}
	return time.Since(began)
}

var fleetRows = []string{
	"all start at once, until each has a lock",
	"the leader's CPU time for an idle second",
	"for a lone write",
	"for a write of 100 bytes among 64 callers",
	"for a lone job, with 4 workers in each instance",
	"a rolling restart, one instance at a time",
}

// measureFleet returns a figure for each of fleetRows.
func measureFleet(tb testing.TB, size int) []time.Duration {
	tb.Helper()
	f := &fleet{TB: tb, common: podSetup{Secret: rand.Text() + rand.Text(), Addrs: filepath.Join(tb.TempDir(), "addrs")}}
	figures := []time.Duration{f.grow(size)}
	idle := podOrder{Callers: 1, Calls: 5, Pause: time.Second}
	f.leaderCost(idle, true) // the voters are still being chosen
	figures = append(figures,
		f.leaderCost(idle, true),
		f.leaderCost(podOrder{Op: "write", Callers: 1, Calls: 100, Pause: 20 * time.Millisecond}, false),
		f.leaderCost(podOrder{Op: "write", Callers: 64, Calls: 6400}, true))
	for _, p := range f.pods {
		f.ask(p, podOrder{Op: "work"})
	}
	figures = append(figures,
		f.leaderCost(podOrder{Op: "put", Callers: 1, Calls: 25, Pause: 200 * time.Millisecond}, false), f.roll())
	for _, p := range f.pods {
		f.ask(p, podOrder{}) // it still has its lock
	}
	for _, p := range f.pods {
		p.Kill()
	}
	return figures
}

var fleetSizes = flag.String("fleet.sizes", "5,50,100", "the numbers of processes in BenchmarkFleet")

// BenchmarkFleet prints the table in docs/internals/performance.md. It fails if an instance loses
// its lock.
func BenchmarkFleet(b *testing.B) {
	table := []string{"| instances |", "|---|"}
	for _, row := range fleetRows {
		table = append(table, "| "+row+" |")
	}
	for field := range strings.SplitSeq(*fleetSizes, ",") {
		size, err := strconv.Atoi(field)
		if err != nil {
			b.Fatal(err)
		}
		table[0], table[1] = table[0]+" "+field+" |", table[1]+"--:|"
		for i, figure := range measureFleet(b, size) {
			table[i+2] += fmt.Sprint(" ", figure.Round(time.Microsecond), " |")
		}
	}
	fmt.Printf("\n%s\n", strings.Join(table, "\n"))
}
