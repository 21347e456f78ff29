// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/platform/hostmemory"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

const mib = 1 << 20

func memoryOf(mibs int64) func() hostmemory.Limit {
	return func() hostmemory.Limit { return hostmemory.Limit{Bytes: mibs * mib, Source: "GOMEMLIMIT"} }
}

func hardLimit(kind hostmemory.Kind, mibs, garbage int64) func() hostmemory.Limit {
	return func() hostmemory.Limit {
		return hostmemory.Limit{Bytes: mibs * mib, Source: "its limit", Kind: kind, Garbage: garbage}
	}
}

// grow adds a znode that takes half a MiB of memory.
func (m *member) grow(t *testing.T) error {
	_, err := m.Writes.Request(t.Context(), "create", filled("/big-", mib/2))
	return err
}

func (m *member) treeMemory() (bytes int64) {
	m.machine.ReadAny(func(st *state.State) { bytes = st.Memory() })
	return bytes
}

// The limit leaves a service what docs/deploy.md plans for, and a small tree in any case (D81).
func TestLimitFollowsFromTheMemory(t *testing.T) {
	for name, c := range map[string]struct {
		plan plan
		want int64
	}{
		"no known limit":        {plan{}, -1},
		"with a disk":           {plan{Config: Config{Memory: memoryOf(700)}}, 300 * mib},
		"without a disk":        {plan{Config: Config{Memory: memoryOf(700)}, inMemory: true}, 200 * mib},
		"hardly any memory":     {plan{Config: Config{Memory: memoryOf(1)}}, 32 * mib},
		"a higher MaxDataBytes": {plan{Config: Config{Memory: memoryOf(700), MaxDataBytes: 900 * mib}}, 900 * mib},
		"a machine":             {plan{Config: Config{Memory: hardLimit(hostmemory.Machine, 700, 100)}}, 315 * mib},
		"a machine, no disk":    {plan{Config: Config{Memory: hardLimit(hostmemory.Machine, 700, 100)}, inMemory: true}, 315 * mib},
		"a machine, a low GOGC": {plan{Config: Config{Memory: hardLimit(hostmemory.Machine, 700, 25)}}, 504 * mib},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.plan.ID = "m"
			if _, limit, _ := open(t, c.plan).Space.Usage(); limit > c.want || limit < c.want-c.want/100 {
				t.Errorf("%s: a limit of %d, want %d", name, limit, c.want)
			}
		})
	}
}

func TestGoLimitIsAdvisedOnceAtHalfOfTheLimit(t *testing.T) {
	testsize.SkipByDefault(t, "it writes many MiB")
	for garbage, want := range map[int64]int{100: 1, 0: 0} {
		synctest.Test(t, func(t *testing.T) {
			var text lines
			m := alone(t, Config{Memory: hardLimit(hostmemory.Cgroup, 64, garbage), Log: text.logger()})
			advisedAt := func(mibs int64) int {
				for m.treeMemory() < mibs*mib {
					testkit.Must(t, m.grow(t))
				}
				time.Sleep(3 * time.Second)
				return text.count("set GOMEMLIMIT")
			}
			if below, above := advisedAt(15), advisedAt(16); below != 0 || above != want {
				t.Errorf("with %d %% of garbage: %d lines below half, and %d above; want 0 and %d", garbage, below, above, want)
			}
		})
	}
}

// Small znodes take more memory than they count, so they get a lower limit.
func TestSmallZnodesFillTheSameMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := alone(t, Config{Memory: memoryOf(700)})
		ops := make([]state.Op, 1000)
		for i := range ops {
			ops[i] = create("/n-")
		}
		for range 15 {
			_, err := m.Writes.Request(t.Context(), "create", request(ops...))
			testkit.Must(t, err)
		}
		time.Sleep(time.Second)
		size, limit, _ := m.Space.Usage()
		if full := m.treeMemory() * limit / size; full < 300*mib || full > 450*mib || limit > 200*mib {
			t.Errorf("at its limit of %d MiB the tree would take %d, want 300 to 450", limit/mib, full/mib)
		}
	})
}

// The voter with the least memory limits every member, until it is given more.
func TestVoterWithLittleMemoryWarnsAndThenRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mibs atomic.Int64
		mibs.Store(64)
		members := several(t, t.Context(), memnet.New(1), "a b", func(p *plan) {
			if p.ID == "b" {
				p.Memory = func() hostmemory.Limit { return memoryOf(mibs.Load())() }
			}
		})
		a, warnedAt := members[0], int64(0)
		time.Sleep(2 * pollEvery)
		err := a.grow(t)
		for ; err == nil && a.treeMemory() < 40*mib; err = a.grow(t) {
			if warnedAt == 0 && a.Space.Warning() != "" {
				warnedAt = a.treeMemory()
			}
		}
		if full := a.treeMemory(); state.CodeOf(err) != state.ErrNoSpace || full < 31*mib || warnedAt/mib != 26 {
			t.Fatalf("a warning at %d bytes, and %v at %d; want one at 26 MiB, and ErrNoSpace at 32", warnedAt, err, full)
		}
		for _, said := range []string{err.Error(), a.Space.Warning()} {
			if want := `the memory of "b" (GOMEMLIMIT is 64 MiB): delete znodes, or raise`; !strings.Contains(said, want) {
				t.Errorf("%q, want it to contain %q", said, want)
			}
		}
		mibs.Store(512)
		time.Sleep(memoryEvery + 2*pollEvery)
		if err, warning := a.grow(t), a.Space.Warning(); err != nil || warning != "" {
			t.Errorf("with more memory: %v and the warning %q, want neither", err, warning)
		}
	})
}

// MaxDataBytes overrides the memory, with a warning. Without it the tree still opens whole.
func TestTreeMayOutgrowTheMemoryWithMaxDataBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		m := several(t, t.Context(), network, "a", func(p *plan) { p.Memory, p.MaxDataBytes = memoryOf(64), 1<<30 })[0]
		for range 70 {
			testkit.Must(t, m.grow(t))
		}
		if said := m.Space.Warning(); !strings.Contains(said, `the memory of "a"`) {
			t.Errorf("the warning is %q, want it to name the memory", said)
		}
		before := m.treeMemory()
		m.plan.MaxDataBytes = 0
		m = m.crash(t, network, 0)
		if err := m.grow(t); state.CodeOf(err) != state.ErrNoSpace || m.treeMemory() != before {
			t.Errorf("%v with a tree of %d bytes, want ErrNoSpace with %d", err, m.treeMemory(), before)
		}
	})
}

// A start must not build a tree again that has been deleted, whether the snapshot
// or only the log has it.
func TestSnapshotFollowsWhenTheTreeHasShrunk(t *testing.T) {
	for _, from := range []string{"the log", "a snapshot", "a snapshot before a restart"} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			m := several(t, t.Context(), network, "a")[0]
			const count = 36
			for i := range count {
				_, err := m.Writes.Request(t.Context(), "create", filled(fmt.Sprint("/", i), mib/2))
				testkit.Must(t, err)
			}
			synctest.Wait()
			if from != "the log" {
				testkit.Must(t, m.Snapshots.Take())
			}
			if from == "a snapshot before a restart" {
				m = m.crash(t, network, 0)
			}
			snapshotAfterDeleting := func(first, end int) bool {
				covered := m.store.Covered()
				for i := first; i < end; i++ {
					op := state.Op{Kind: state.Delete, Path: fmt.Sprint("/", i), Version: state.AnyVersion}
					_, err := m.Writes.Request(t.Context(), "delete", request(op))
					testkit.Must(t, err)
				}
				time.Sleep(2 * time.Second)
				return m.store.Covered() > covered
			}
			little, much, rest := snapshotAfterDeleting(0, 24), snapshotAfterDeleting(24, 34), snapshotAfterDeleting(34, count)
			if little || !much || rest {
				t.Errorf("from %s: snapshots after 12, 17 and 18 MiB were deleted: %v, %v, %v; want only the second",
					from, little, much, rest)
			}
		})
	}
}

// watchedLog notes whether an entry with a large value was read from it.
type watchedLog struct {
	*raft.InmemStore
	read atomic.Bool
}

func (w *watchedLog) GetLog(index uint64, l *raft.Log) error {
	err := w.InmemStore.GetLog(index, l)
	if len(l.Data) >= mib/2 {
		w.read.Store(true)
	}
	return err
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// A start fills the log's cache, which must not add to the memory of loading a snapshot.
func TestCoveredEntriesLeaveTheCacheBeforeASnapshotIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &watchedLog{InmemStore: raft.NewInmemStore()}
		old := open(t, plan{Config: Config{ID: "m"}, disk: log})
		testkit.Must(t, old.grow(t))
		first, _ := old.store.LastIndex()
		for range 4 {
			testkit.Must(t, old.grow(t))
		}
		testkit.Must(t, old.Snapshots.Take())
		old.Close()

		m := &member{Ensemble: New(new(Counters))}
		store := m.openStore(t, "m", log, old.plan.snapshots)
		t.Cleanup(func() { m.Halt(); store.Close() })
		m.build(old.cfg, store, newPlainMachine())
		log.read.Store(false)
		m.applier.Restore(io.NopCloser(readerFunc(func([]byte) (int, error) {
			testkit.Must(t, store.GetLog(first, new(raft.Log)))
			return 0, io.EOF
		})))
		if !log.read.Load() {
			t.Error("the entry came from the cache, want it read from the log")
		}
	})
}
