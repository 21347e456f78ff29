// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// Members write their snapshots one after the other, not all in the same moment.
func TestSnapshotsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		last, taken := "", map[string]int{}
		began, at := time.Now(), time.Duration(0)
		a := several(t, t.Context(), memnet.New(1), "a b c", func(p *plan) {
			id := p.ID
			p.SnapshotBytes, p.Hooks.SnapshotDone = 60_000, func(SnapshotInfo) {
				mu.Lock()
				defer mu.Unlock()
				now := time.Since(began)
				if last != "" && now-at < 1500*time.Millisecond {
					t.Errorf("%s takes a snapshot %v after %s, want at least 1.5s", id, now-at, last)
				}
				last, at = id, now
				taken[id]++
			}
		})[0]
		for i := range 300 { // 10 kB a second
			if _, err := a.Writes.Request(t.Context(), "create", filled(fmt.Sprint("/", i), 950)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		mu.Lock()
		defer mu.Unlock()
		if taken["a"] < 4 || taken["b"] < 4 || taken["c"] < 4 {
			t.Errorf("snapshots: %v; want at least 4 each of a, b and c", taken)
		}
	})
}

// However fast the log grows, a snapshot follows once it has reached its limit.
func TestSnapshotDoesNotWaitForTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := several(t, t.Context(), memnet.New(1), "a", func(p *plan) { p.SnapshotBytes = 2 << 20 })[0]
		for i := range 12 {
			if _, err := m.Writes.Request(t.Context(), "create", filled(fmt.Sprint("/", i), 300<<10)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if m.store.Covered() == 0 {
			t.Errorf("no snapshot after %d bytes", m.store.AppendedBytes())
		}
	})
}

// A large state is written after as much log as it takes itself, a small one after 64 MiB.
func TestLargeStateIsWrittenRarely(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	m := several(t, t.Context(), memnet.New(1), "a")[0]
	if n := m.Snapshots.logLimit(false); n != minLogBytes {
		t.Errorf("a small state is written after %d bytes, want %d", n, minLogBytes)
	}
	const each, many = 900_000, 100
	for i := range many {
		if _, err := m.Writes.Request(t.Context(), "create", filled(fmt.Sprint("/", i), each)); err != nil {
			t.Fatal(err)
		}
	}
	if n := m.Snapshots.logLimit(false); n < each*many || n > each*many*11/10 {
		t.Errorf("a state of %d bytes is written after %d; want that many, or at most a tenth more", each*many, n)
	}
}

// The log that stays after a snapshot grows with the state, on every member.
func TestRestartedMemberCatchesUpFromLog(t *testing.T) {
	for name, tc := range map[string]struct {
		values int
		sent   int64
	}{"small state": {1, 1}, "large state": {16, 0}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New(1)
				a, b, c := three(t, t.Context(), network)
				a.fill(t, "/large", tc.values)
				c.Close()
				for range 2 * trailingLogs {
					if err := a.write(t.Context(), "/x-"); err != nil {
						t.Fatal(err)
					}
				}
				synctest.Wait()
				for _, m := range []*member{a, b} {
					if err := m.Snapshots.Take(); err != nil {
						t.Fatal(err)
					}
				}
				if kept, most := a.store.LogBytes(), a.Space.size()/trailingShare; kept > most || b.store.LogBytes() != kept {
					t.Errorf("the leader keeps %d bytes, the follower %d; want the same, and at most %d", kept, b.store.LogBytes(), most)
				}
				c = c.crash(t, network, 0)
				if err := c.Reads.Ready(t.Context()); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if sent := a.stats.SnapshotsSent.Load(); sent != tc.sent {
					t.Errorf("%d snapshots were sent, want %d", sent, tc.sent)
				}
			})
		})
	}
}

// Only a member's very first snapshot comes early, not the first after each start.
func TestRestartCausesNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a, _, c := three(t, t.Context(), network, func(p *plan) { p.SnapshotBytes = 6 * 64 << 10 })
		a.fill(t, "/first", 3)
		want := c.store.Covered()
		a.fill(t, "/second", 3)
		c = c.crash(t, network, time.Second)
		a.fill(t, "/third", 1)
		if got := c.store.Covered(); got != want || got == 0 {
			t.Errorf("the snapshot ends at %d, want the first, which ends at %d", got, want)
		}
	})
}

// filled creates a znode with so many bytes of data.
func filled(path string, bytes int) *state.Request {
	o := create(path)
	o.Data = string(make([]byte, bytes))
	return request(o)
}

// A snapshot is taken whenever enough log has been written. It is postponed,
// with a warning, while there is no room for it.
func TestCompactionWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text lines
		var full atomic.Bool
		full.Store(true)
		told := make(chan SnapshotInfo, 10)
		m := open(t, plan{
			Config: Config{ID: "m", SnapshotBytes: 20_000, Log: text.logger(), Hooks: Hooks{SnapshotDone: func(i SnapshotInfo) { told <- i }}},
			room: func(bytes int64) error {
				if bytes < 1000 {
					t.Errorf("asked for room for %d bytes, want at least 1000", bytes)
				}
				if full.Load() {
					return errFull
				}
				return nil
			},
		})
		grow := func() {
			for range 400 {
				if err := m.write(t.Context(), "/x-"); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(2500 * time.Millisecond)
		}
		grow()
		if first, _ := m.store.FirstIndex(); first != 1 || text.count("postponed") != 1 {
			t.Errorf("the log begins at %d, %d warnings; want 1 and 1", first, text.count("postponed"))
		}
		full.Store(false)
		i := <-told
		if first, _ := m.store.FirstIndex(); first < 200 || i.Err != nil || i.Zxid != m.zxid() || i.Bytes < 1000 {
			t.Errorf("the log begins at %d, and the hook got %+v; want at least 200, and a snapshot of at least 1000 bytes at %v", first, i, m.zxid())
		}
		grow()
		if len(told) != 1 {
			t.Errorf("%d more snapshots, want 1", len(told))
		}
	})
}

// countedReads counts the entries that are read from the disk.
type countedReads struct {
	*raft.InmemStore
	reads atomic.Int64
}

func (d *countedReads) GetLog(index uint64, l *raft.Log) error {
	d.reads.Add(1)
	return d.InmemStore.GetLog(index, l)
}

func TestCacheKeepsOnlyWhatAMemberLacks(t *testing.T) {
	disk := &countedReads{InmemStore: raft.NewInmemStore()}
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		network.Isolate("c")
		first := a.raft.LastIndex() + 1
		for i := range 12 {
			if _, err := a.Writes.Request(ctx, "create", filled(fmt.Sprint("/", i), 300<<10)); err != nil {
				t.Fatal(err)
			}
		}
		cached := func() bool {
			time.Sleep(3 * time.Second)
			testkit.Must(t, a.store.ReadLog(first-1, new(raft.Log))) // raft sends its term with the next
			testkit.Must(t, a.store.ReadLog(first, new(raft.Log)))
			return disk.reads.Swap(0) == 0
		}
		if !cached() {
			t.Error("an entry that a member lacks is read from the disk, want it cached")
		}
		network.Heal()
		if cached() {
			t.Error("an entry that all members have is still cached")
		}
	}, func(p *plan) {
		if p.ID == "a" {
			p.disk = disk
		}
	})
}
