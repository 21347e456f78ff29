// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/transport/memnet"
)

// After TimeoutNow, a member that has lost may stay a candidate although it has
// heard of the winner. If the winner then dies, the candidate must forget it.
// Raft refuses every pre-vote while it knows a leader, and this member may lag
// too much to win itself (P20). It confirms the end of the leader's process
// like any other voter (D17).
func TestLosingCandidateForgetsDeadLeader(t *testing.T) {
	for _, c := range []struct {
		name  string
		goes  func(*memnet.Network, *member) error
		bound time.Duration
	}{
		{"forgets a leader that is silent", func(n *memnet.Network, m *member) error { n.Isolate(m.cfg.ID); return nil }, 10 * time.Second},
		{"confirms a crash", func(n *memnet.Network, m *member) error { n.Crash(m.cfg.ID); n.Heal(); m.Close(); return nil }, 200 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				network := memnet.New(1)
				a, b, third := three(t, ctx, network)
				until := func(what string, ok func() bool) {
					t.Helper()
					for !ok() {
						if ctx.Err() != nil {
							t.Fatalf("timed out: %s", what)
						}
						time.Sleep(time.Millisecond)
					}
				}

				// b campaigns, but its requests are lost. c is elected in the
				// same term.
				network.Isolate("b")
				if err := b.peers.net.TimeoutNow(ctx, nil); err != nil {
					t.Fatal(err)
				}
				if err := a.Membership.Transfer(ctx, "transfer", "c"); err != nil {
					t.Fatal(err)
				}
				network.Heal()
				until("b does not hear of c", func() bool { _, l := b.raft.LeaderWithID(); return l == "c" })
				if state := b.raft.State(); state != raft.Candidate {
					t.Fatalf("b is a %v: this tests too little", state)
				}
				network.Cut("c", "b")
				if err := a.write(ctx, "/x"); err != nil { // b does not hear of it
					t.Fatal(err)
				}
				began := time.Now()
				if err := c.goes(network, third); err != nil {
					t.Fatal(err)
				}
				if err := a.write(ctx, "/y"); err != nil {
					t.Errorf("a: %+v, b: %+v: %v", a.Roles.Role(), b.Roles.Role(), err)
				}
				if took := time.Since(began); took > c.bound {
					t.Errorf("the next leader came after %v, want at most %v", took, c.bound)
				}
			})
		})
	}
}

// dying is a network in which an address still accepts connections, but resets
// them.
type dying struct {
	raftnet.Transport
	addr *atomic.Value
}

func (d dying) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == d.addr.Load() {
		return nil, &net.OpError{Op: "read", Net: "mem", Err: syscall.ECONNRESET}
	}
	return d.Transport.Dial(ctx, addr)
}

// The streams of a dying process may break before its address refuses
// connections, so the voter probes it again (D17).
func TestSlowlyDyingLeaderIsProbedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		network := memnet.New(1)
		var addr atomic.Value
		addr.Store("")
		a, b, _ := three(t, ctx, network, func(cfg *plan) { cfg.Transport = dying{cfg.Transport, &addr} })
		addr.Store("a")
		network.Crash("a")
		a.Close()
		began := time.Now()
		time.AfterFunc(100*time.Millisecond, func() { addr.Store("") })
		if err := b.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 100*time.Millisecond || took > 400*time.Millisecond {
			t.Errorf("the next leader came after %v, want 100ms to 400ms", took)
		}
	})
}

// gated is a slow snapshot store whose sinks do not close until the gate opens.
type gated struct {
	raft.SnapshotStore
	held, gate chan struct{}
}

func (g gated) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, tr raft.Transport) (raft.SnapshotSink, error) {
	time.Sleep(3 * time.Second)
	s, err := g.SnapshotStore.Create(v, index, term, c, at, tr)
	return gatedSink{s, g}, err
}

type gatedSink struct {
	raft.SnapshotSink
	g gated
}

func (s gatedSink) Close() error {
	close(s.g.held)
	<-s.g.gate
	return s.SnapshotSink.Close()
}

// A member that installs a snapshot neither campaigns nor confirms that the
// leader is down. Its raft is busy, so a candidate would wait for its vote, and
// its log is about to change (D17).
func TestInstallingMemberStaysOutOfFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		network := memnet.New(1)
		g := gated{raft.NewInmemSnapshotStore(), make(chan struct{}), make(chan struct{})}
		a, b, c := three(t, ctx, network, func(p *plan) {
			if p.ID == "c" {
				p.snapshots = g
			}
		})
		network.Isolate("c")
		for range 2 * trailingLogs {
			if err := b.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.Snapshots.Take(); err != nil {
			t.Fatal(err)
		}
		network.Heal()
		<-g.held
		leader, incarnation, term := c.peers.net.Leader()
		if leader != "a" {
			t.Fatalf("%q leads, want %q", leader, "a")
		}
		network.Crash("a")
		a.Close()
		asks := func(m *member) bool {
			lastIndex, lastTerm := b.store.Last()
			r := codec.NewReader(leaderDownRequest(leader, incarnation, term, lastTerm, lastIndex))
			answer, err := readResponse(m.failover.handleLeaderDown(ctx, "b", &r))
			if err != nil {
				t.Fatal(err)
			}
			return answer.Bool()
		}
		for range 8 { // longer than its end of the stream is kept
			if asks(c) {
				t.Error("it confirms that the leader is down")
			}
			if c.raft.State() != raft.Follower || c.store.Term() != term {
				t.Errorf("it is a %v in term %d, want a follower in term %d", c.raft.State(), c.store.Term(), term)
			}
			time.Sleep(500 * time.Millisecond)
		}
		if c.peers.net.HasStreamFrom(leader, incarnation) || !asks(b) {
			t.Error("no member would confirm it: this tests nothing")
		}
		close(g.gate)
		if err := b.write(ctx, "/y"); err != nil {
			t.Error(err)
		}
	})
}
