// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// remote is a process that uses recipes without being a member.
type remote struct {
	mu     sync.Mutex
	client *zk.Remote
	queues sync.Map // as in a member
}

func (p *remote) connect(ctx context.Context, addr string) (_ session, err error) {
	p.mu.Lock()
	if p.client == nil {
		p.client, err = wire.Open(ctx, wire.ClientConfig{Servers: []string{addr}})
	}
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	s, err := p.client.NewSession(ctx, zk.SessionConfig{})
	return &inside{ctx, p.client, &p.queues, s}, err
}

func (p *remote) close() {
	if p.client != nil {
		p.client.Close()
	}
}

// BenchmarkClientStart measures the time from starting a process to its holding a lock, as a client of three members.
func BenchmarkClientStart(b *testing.B) {
	_, addrs := startAll(b, "zk", members)
	program := testproc.Build(b, "./testdata/holder/main.go")
	var took []time.Duration
	for range 101 {
		began := time.Now()
		p := testproc.Start(b, exec.Command(program, addrs...))
		if line := p.Line(b); line != "held" {
			b.Fatalf("the process says %q, want \"held\": %v", line, p)
		}
		took = append(took, time.Since(began))
		p.Wait(b)
	}
	slices.Sort(took)
	b.ReportMetric(took[50].Seconds()*1000, "median-ms")
	b.ReportMetric(took[99].Seconds()*1000, "p99-ms")
}

// BenchmarkIdleClients opens 5,000 remote sessions on one member of three, and lets them idle for three timeouts. It reports
// the heap and stacks that each takes in the member and in the client, and the requests that they have put into the log.
func BenchmarkIdleClients(b *testing.B) {
	all, addrs := startAll(b, "zk", members)
	ctx := b.Context()
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: addrs[:1]})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	inMember, inClient := all[0].memory(b), float64(memoryInUse())
	var leases [idleConnections]context.Context
	var opening sync.WaitGroup
	for part := range slices.Chunk(leases[:], 100) {
		opening.Go(func() {
			for i := range part {
				s, err := client.NewSession(ctx, zk.SessionConfig{})
				if err != nil {
					b.Error(err)
					return
				}
				part[i] = s.Context()
			}
		})
	}
	opening.Wait()
	if b.Failed() {
		return
	}
	s, err := client.Session(ctx)
	if err != nil {
		b.Fatal(err)
	}
	applied := func() zk.Zxid {
		if err := s.Sync(ctx); err != nil {
			b.Fatal(err)
		}
		return s.LastZxid()
	}
	before := applied()
	time.Sleep(3 * s.Timeout())
	b.ReportMetric(float64(applied()-before), "requests-logged")
	b.ReportMetric((all[0].memory(b)-inMember)/idleConnections, "B/client-in-member")
	b.ReportMetric((float64(memoryInUse())-inClient)/idleConnections, "B/client-in-client")
	if slices.ContainsFunc(leases[:], func(lease context.Context) bool { return lease.Err() != nil }) {
		b.Error("an idle client has lost its lease")
	}
}

// BenchmarkClientsThroughCrash kills the leader of three processes under 5,000 clients, of which each has an ephemeral. All
// then write at once. It reports how long the writes took from the kill, and how many leases lapsed.
func BenchmarkClientsThroughCrash(b *testing.B) {
	setups := newSetups(b, "zk", members)
	all, addrs := startKillable(b, setups), setups[0].Clients
	ctx := b.Context()
	sessions, leases := make([]*zk.Session, idleConnections), make([]context.Context, idleConnections)
	clients := make([]*zk.Remote, idleConnections)
	each := func(together int, fn func(i int) error) {
		var callers sync.WaitGroup
		for first := range together {
			callers.Go(func() {
				for i := first; i < len(clients); i += together {
					if err := fn(i); err != nil {
						b.Error(err)
					}
				}
			})
		}
		callers.Wait()
		if b.Failed() {
			b.FailNow()
		}
	}
	each(50, func(i int) (err error) {
		if clients[i], err = wire.Open(ctx, wire.ClientConfig{Servers: addrs}); err != nil {
			return err
		}
		if sessions[i], err = clients[i].Session(ctx); err == nil {
			leases[i] = sessions[i].Context()
			_, err = sessions[i].Create(ctx, fmt.Sprint("/live/", i), nil, zk.Ephemeral|zk.Parents)
		}
		return err
	})
	defer each(500, func(i int) error { return clients[i].Close() })
	time.Sleep(sessions[0].Timeout() / 2)

	leader, took := leaderOf(b, addrs), make([]time.Duration, len(clients))
	killed := time.Now()
	all[leader].Kill()
	each(len(clients), func(i int) error {
		_, err := sessions[i].Set(ctx, fmt.Sprint("/live/", i), nil, 0)
		took[i] = time.Since(killed)
		return err
	})
	time.Sleep(sessions[0].Timeout() * 3 / 2)
	slices.Sort(took)
	b.ReportMetric(took[len(took)/2].Seconds(), "median-s")
	b.ReportMetric(took[len(took)-1].Seconds(), "last-s")
	lapsed := slices.DeleteFunc(leases, func(lease context.Context) bool { return lease.Err() == nil })
	b.ReportMetric(float64(len(lapsed)), "leases-lapsed")
}

// startKillable starts processes that need not end in good order.
func startKillable(tb testing.TB, setups []setup) (running []*testproc.Process) {
	for _, s := range setups {
		running = append(running, testproc.Start(tb, jobsCommand(s)))
	}
	for _, p := range running {
		awaitReady(tb, p)
	}
	return running
}

// leaderOf asks the members' client ports which of them leads.
func leaderOf(b *testing.B, addrs []string) int {
	for i, addr := range addrs {
		if text, _ := (&zookeeper.Server{Addr: addr}).Word("srvr"); strings.Contains(text, "Mode: leader") {
			return i
		}
	}
	b.Fatal("no member leads")
	return 0
}

// TestMembersKilledUnderClients kills each member's process in turn, while clients in another process take a lock and
// count under it. No call fails, no lock is lost or held twice, and each acknowledged write took effect once.
func TestMembersKilledUnderClients(t *testing.T) {
	setups := newSetups(t, "zk", members)
	running := startKillable(t, setups)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var count, holders atomic.Int64
	var stopped atomic.Bool
	progress := make(chan struct{}, 1)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopped.Store(true)
	for range 6 {
		client, err := wire.Open(ctx, wire.ClientConfig{Servers: setups[0].Clients, Timeout: 30 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		lock := recipes.NewLock(client, "/lock")
		clients.Go(func() {
			defer client.Close()
			for !stopped.Load() && ctx.Err() == nil {
				err := lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
					defer holders.Add(-1)
					if holders.Add(1) != 1 {
						return fmt.Errorf("two holders at token %d", h.Token())
					}
					z, err := h.Fenced().Create(ctx, "/count/n-", nil, zk.Sequential|zk.Parents)
					if n, _ := zk.Sequence(z.Path); err == nil && n != count.Add(1)-1 {
						return fmt.Errorf("write %d has created %s", count.Load(), z.Path)
					}
					return err
				})
				if err != nil {
					t.Error(err)
					cancel()
				}
				select {
				case progress <- struct{}{}:
				default:
				}
			}
		})
	}
	awaitWrites := func() {
		for goal := count.Load() + 50; count.Load() < goal; {
			select {
			case <-progress:
			case <-ctx.Done():
				t.Fatal("the clients make no progress")
			}
		}
	}
	for round := range 2 * members {
		i := round % members
		awaitWrites()
		running[i].Kill()
		awaitWrites()
		running[i] = testproc.Start(t, jobsCommand(setups[i]))
		awaitReady(t, running[i])
	}
	t.Logf("%d writes under a lock, across %d kills", count.Load(), 2*members)
}
