// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// The bootstrapper discovers no member of the ensemble, and only one of its
// endorsers does. That is enough (P1).
func TestOneInstanceLeadsAFleetToTheEnsemble(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			network, all := memnet.New(seed), names(10)
			network.Latency(time.Millisecond, 5*time.Millisecond)
			var members []*member
			for _, id := range []string{"a", "b", "c"} {
				members = append(members, openDiscovering(t, network, id, new(lines), discovers("a", "b", "c")))
			}
			requireOneEnsemble(t, members...)
			for _, id := range all[:9] {
				members = append(members, openDiscovering(t, network, id, new(lines), discovers(all...)))
			}
			time.Sleep(time.Second)
			last := openDiscovering(t, network, all[9], new(lines), discovers(append(names(10), "c")...))
			requireOneEnsemble(t, append(members, last)...)
		})
	}
}

// The members of a fleet find each other when all come back on new addresses. So
// does an observer that comes after the election.
func TestFleetFindsItselfAfterAllMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, all := memnet.New(1), names(16)
		var members []*member
		var moved []string
		for _, id := range all {
			members = append(members, openDiscovering(t, network, id, new(lines), discovers(all...)))
			moved = append(moved, "new-"+id)
		}
		requireOneEnsemble(t, members...)
		late := slices.IndexFunc(members, func(m *member) bool { return !m.isVoter(m.cfg.ID) })
		members[0], members[late] = members[late], members[0]
		for _, m := range members {
			m.Close()
		}
		for _, group := range [][]*member{members[1:], members[:1]} {
			began := time.Now()
			for i, m := range group {
				p := m.plan
				p.Advertise, p.Discover = "new-"+p.ID, discovers(moved...)
				p.Transport = network.Host(p.Advertise)
				group[i] = open(t, p)
			}
			requireOneEnsemble(t, group...)
			if took := time.Since(began); took > splitBrainEvery/2 {
				t.Errorf("%d members took %v, want at most %v", len(group), took, splitBrainEvery/2)
			}
		}
	})
}

// countingTransport counts the writes to the streams that it dials.
type countingTransport struct {
	raftnet.Transport
	writes *atomic.Int64
}

func (c countingTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := c.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return countingConn{conn, c.writes}, nil
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func openObserver(t *testing.T, network *memnet.Network, id string) *member {
	t.Helper()
	return open(t, plan{Config: Config{ID: id, Join: []string{"a"}, NonVoter: true, Transport: network.Host(id)}})
}

func requireCurrent(t *testing.T, members ...*member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, m := range members {
		if err := m.Reads.Barrier(ctx); err != nil {
			t.Fatal(m.cfg.ID, err)
		}
	}
}

// Joins that come together cost the leader far fewer requests than one by one.
func TestJoinsShareRequests(t *testing.T) {
	requests := func(together bool) (n int64) {
		synctest.Test(t, func(t *testing.T) {
			network, writes := memnet.New(1), new(atomic.Int64)
			network.Latency(100*time.Microsecond, 200*time.Microsecond)
			alone(t, Config{ID: "a", Transport: countingTransport{network.Host("a"), writes}})
			var members []*member
			for _, id := range names(24) {
				members = append(members, openObserver(t, network, id))
				if !together {
					requireCurrent(t, members[len(members)-1])
				}
			}
			requireCurrent(t, members...)
			n = writes.Load()
		})
		return n
	}
	if together, apart := requests(true), requests(false); 3*together > apart {
		t.Errorf("%d requests for joins together, and %d one by one; want at most a third as many together", together, apart)
	}
}

// A full ensemble refuses an instance at once, and that one stops. Members that
// have crashed do not count.
func TestFullEnsembleRefusesAJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := alone(t, Config{ID: "a", Transport: network.Host("a")})
		a.Membership.changes.maxRunning = 3
		b, c := openObserver(t, network, "b"), openObserver(t, network, "c")
		requireCurrent(t, b, c)
		d := openObserver(t, network, "d")
		time.Sleep(100 * time.Millisecond)
		if err := d.Life.Failure(); state.CodeOf(err) != state.ErrTooLarge || !strings.Contains(err.Error(), "at most 3 running members") {
			t.Fatalf("one too many: %v, want ErrTooLarge with %q", err, "at most 3 running members")
		}
		if err := a.Membership.Add(t.Context(), "promote", Peer{ID: "b", Addr: "b", Voter: true}); err != nil || a.record("d").ID != "" {
			t.Errorf("promoting a member: %v; the refused one is recorded as %+v, want success and no record", err, a.record("d"))
		}
		c.Close()
		time.Sleep(15 * time.Second)
		requireCurrent(t, openObserver(t, network, "e"))
	})
}

// openSnapshots counts how many snapshots are open at a time.
type openSnapshots struct {
	raft.SnapshotStore
	mu        sync.Mutex
	now, most int
}

func (s *openSnapshots) add(n int) (most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now += n
	s.most = max(s.most, s.now)
	return s.most
}

func (s *openSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	s.add(1)
	return meta, countedSnapshot{r, s}, nil
}

type countedSnapshot struct {
	io.ReadCloser
	store *openSnapshots
}

func (s countedSnapshot) Close() error {
	s.store.add(-1)
	return s.ReadCloser.Close()
}

// Observers get their snapshots in turns, each the newest and only once. Those on
// slow links hold up nobody.
func TestFewSnapshotsAreSentAtOnce(t *testing.T) {
	for _, slow := range []int{0, maxSnapshotSends} {
		synctest.Test(t, func(t *testing.T) {
			ctx, network := t.Context(), memnet.New(1)
			store := &openSnapshots{SnapshotStore: raftstore.NewMemory(slog.New(slog.DiscardHandler))}
			a := open(t, plan{Config: Config{ID: "a", Transport: network.Host("a")}, snapshots: store})
			fill := func(dir string, size int) { // and drop the log
				for i := range 2 * trailingLogs {
					op := create(fmt.Sprint(dir, i))
					op.Data = strings.Repeat("x", size)
					if _, err := a.Writes.Request(ctx, "create", request(op)); err != nil {
						t.Fatal(err)
					}
				}
				if err := a.Snapshots.Take(); err != nil {
					t.Fatal(err)
				}
			}
			fill("/old", 12<<10)
			var members []*member
			for i, id := range names(8) {
				network.Narrow("a", id, 4<<20)
				if i < slow {
					network.Narrow("a", id, 10<<10)
				}
				members = append(members, openObserver(t, network, id))
				time.Sleep(50 * time.Millisecond)
			}
			fill("/new", 1)
			requireCurrent(t, members[slow:]...)
			if most := store.add(0); most != maxSnapshotSends+slow {
				t.Errorf("with %d slow links, %d snapshots were sent at a time; want %d", slow, most, maxSnapshotSends+slow)
			}
			// The first two had begun before the newer snapshot.
			if sent := int(a.stats.SnapshotsSent.Load()); sent > len(members)+maxSnapshotSends {
				t.Errorf("with %d slow links, %d snapshots were sent to %d members; want at most %d", slow, sent, len(members), len(members)+maxSnapshotSends)
			}
		})
	}
}

// A member that learns of its new session too late opens another.
func TestLaggingMemberGetsALiveSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b, _ := three(t, t.Context(), memnet.New(1))
		b.plainMachine.slow.Store(int64(5 * time.Second))
		time.AfterFunc(time.Second, func() { b.plainMachine.slow.Store(0) })
		out, began, err := b.Leases.Begin(t.Context(), "open", &state.Request{Kind: state.ReqOpen, Timeout: 2000})
		if err != nil || time.Since(began) > time.Second {
			t.Fatalf("the lease began %v ago, want at most 1s: %v", time.Since(began), err)
		}
		if _, err := b.Leases.Renew(t.Context(), out.ID); err != nil {
			t.Error(err)
		}
	})
}
