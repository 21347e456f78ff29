// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// setup names the fields of Config and Storage that are set, as in "Dir+Log".
type setup string

func (s setup) has(field string) bool { return strings.Contains(string(s), field) }

func allSetups() []setup {
	all := []setup{""}
	for _, field := range []setup{"Dir", "Log", "Stable", "Snapshots"} {
		for _, s := range all {
			all = append(all, setup(strings.TrimPrefix(string(s+"+"+field), "+")))
		}
	}
	return all
}

// site is where a member runs: its Dir, and the directory of the user's stores.
type site struct {
	t        *testing.T
	dir, own string
	base     Config
	warnings bytes.Buffer
}

func atSite(t *testing.T, name string, quick bool, fn func(*testing.T, *site)) {
	t.Run(name, func(t *testing.T) {
		testsize.LongUnless(t, quick)
		synctest.Test(t, func(t *testing.T) { fn(t, &site{t: t, dir: t.TempDir(), own: t.TempDir()}) })
	})
}

// run opens a member on raft-boltdb and raft's snapshots, calls use and closes all. It returns Open's error.
func (x *site) run(s setup, use func(context.Context, *Member)) error {
	ctx, cancel := context.WithTimeout(x.t.Context(), time.Minute)
	defer cancel()
	cfg := x.base
	cfg.Logger = slog.New(slog.NewTextHandler(&x.warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	db, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(x.own, boltName), NoSync: true})
	testkit.Must(x.t, err)
	defer db.Close()
	if s.has("Dir") {
		cfg.Dir = x.dir
	}
	if s.has("Log") {
		cfg.Storage.Log = db
	}
	if s.has("Stable") {
		cfg.Storage.Stable = db
	}
	if s.has("Snapshots") {
		cfg.Storage.Snapshots, err = raft.NewFileSnapshotStore(x.own, 2, io.Discard)
		testkit.Must(x.t, err)
	}
	m, err := Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer m.Close()
	use(ctx, m)
	return nil
}

// filled is more writes than stay in the log after a compaction.
const filled = 150

// fill writes before and after a compaction.
func (x *site) fill(ctx context.Context, m *Member) {
	s, err := m.Session(ctx)
	testkit.Must(x.t, err)
	for i := range filled {
		_, err := s.Create(ctx, "/data/n-", nil, Sequential|Parents)
		testkit.Must(x.t, err)
		if i == filled-10 {
			testkit.Must(x.t, m.Compact(ctx))
		}
	}
}

func (x *site) holds(want int) func(context.Context, *Member) {
	return func(ctx context.Context, m *Member) {
		s, err := m.Session(ctx)
		testkit.Must(x.t, err)
		if st, _, err := s.Exists(ctx, "/data", Linearizable); err != nil || int(st.NumChildren) != want {
			x.t.Errorf("got %d znodes, %v, want %d", st.NumChildren, err, want)
		}
	}
}

// staysAsItIs returns a function that checks that nothing in dir has changed.
func staysAsItIs(t *testing.T, dir string) func() {
	read := func() map[string]uint32 {
		sums := map[string]uint32{}
		testkit.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			b, _ := os.ReadFile(path) // a directory counts as empty
			sums[path[len(dir):]] = crc32.ChecksumIEEE(b)
			return err
		}))
		return sums
	}
	before := read()
	return func() {
		t.Helper()
		if after := read(); !maps.Equal(before, after) {
			t.Errorf("the directory has changed from %v to %v", before, after)
		}
	}
}

// A member restarts with all its data. Otherwise it has warned, and refuses (P26).
func TestEveryStorageThroughCompactionAndRestart(t *testing.T) {
	for _, s := range allSetups() {
		atSite(t, string(s), !s.has("Dir") || s.has("Log+Stable"), func(t *testing.T, x *site) {
			testkit.Must(t, x.run(s, x.fill))
			durable := s.has("Dir") || s.has("Log+Stable")
			for text, want := range map[string]bool{"cannot restart": !durable && s != "", "never compacted": s == "Log+Stable"} {
				if strings.Contains(x.warnings.String(), text) != want {
					t.Errorf("got the warnings %q, want %q: %v", &x.warnings, text, want)
				}
			}
			switch {
			case s == "":
				testkit.Must(t, x.run(s, x.holds(0)))
			case durable:
				testkit.Must(t, x.run(s, x.holds(filled)))
			case x.run(s, func(context.Context, *Member) {}) == nil:
				t.Error("it has restarted without a part of its state, want an error")
			}
		})
	}
}

func TestReceivedSnapshotSurvivesWithoutAStoreForIt(t *testing.T) {
	atSite(t, "Log+Stable", true, func(t *testing.T, x *site) {
		network := memnet.New(1)
		leader := &site{t: t, own: t.TempDir(), base: Config{ID: "a", Transport: network.Host("a")}}
		testkit.Must(t, leader.run("Log+Stable+Snapshots", func(ctx context.Context, m *Member) {
			for _, use := range []func(context.Context, *Member){x.holds(filled), x.fill, x.holds(4 * filled)} {
				leader.fill(ctx, m)
				x.base = Config{ID: "b", Transport: network.Host("b"), Join: []string{"a"}, NonVoter: true}
				testkit.Must(t, x.run("Log+Stable", use))
			}
			for _, advised := range []setup{"Log+Stable+Snapshots", "Dir+Log+Stable"} {
				x.base.Transport = network.Host("b")
				testkit.Must(t, x.run(advised, x.holds(4*filled)))
			}
		}))
	})
}

func TestChangedStorageIsRefused(t *testing.T) {
	for _, s := range allSetups() {
		if !s.has("Dir") {
			continue
		}
		atSite(t, string(s), s == "Dir" || s == "Dir+Log", func(t *testing.T, x *site) {
			testkit.Must(t, x.run(s, x.fill))
			refuses := func(other setup) {
				defer staysAsItIs(t, x.dir)()
				if err := x.run(other, x.holds(filled)); !errors.Is(err, ErrBadArguments) || !strings.Contains(err.Error(), "To move") {
					t.Fatalf("with %s: got %v, want ErrBadArguments and how to move", other, err)
				}
			}
			for _, other := range allSetups() {
				if other.has("Dir") && other != s {
					refuses(other)
				}
			}
			if s.has("Log") { // a mistyped path
				right := x.own
				x.own = t.TempDir()
				refuses(s)
				x.own = right
			}
			if s == "Dir" { // a log that is outdated, and not empty
				testkit.Must(t, x.run("Log", x.holds(0)))
				refuses("Dir+Log")
			}
			testkit.Must(t, os.RemoveAll(filepath.Join(x.dir, customName))) // as earlier releases have left it
			if s.has("Log") && !s.has("Stable") {
				refuses(setup(strings.Replace(string(s), "+Log", "", 1)))
			}
			testkit.Must(t, x.run(s, x.holds(filled)))
		})
	}
}

func TestLogThatTheMemberHasEmptiedIsNotLost(t *testing.T) {
	cfg := storeConfig{Dir: t.TempDir(), Storage: Storage{Log: raft.NewInmemStore()}}
	s := storeOf(t, cfg)
	testkit.Must(t, s.StoreLog(&raft.Log{Index: 1, Term: 1}))
	testkit.Must(t, s.DeleteRange(1, 1))
	closeStore(t, s)
	closeStore(t, storeOf(t, cfg))
}

func TestMarkersSurviveANewDir(t *testing.T) {
	db := raft.NewInmemStore()
	cfg := storeConfig{Storage: Storage{Log: db, Stable: db}}
	s := storeOf(t, cfg)
	testkit.Must(t, s.SetMarker("m", []string{"x"}))
	closeStore(t, s)
	cfg.Dir = t.TempDir()
	s = storeOf(t, cfg)
	defer closeStore(t, s)
	for _, want := range []int{1, 0} {
		if got, err := s.Marker("m"); len(got) != want || err != nil {
			t.Errorf("got %q, %v, want %d values", got, err, want)
		}
		testkit.Must(t, s.SetMarker("m", nil))
	}
}

func TestFirstLayoutIsNotTakenForAStorage(t *testing.T) {
	atSite(t, "v1", true, func(t *testing.T, x *site) {
		r, err := zip.OpenReader("testdata/formats/member-v1.zip")
		testkit.Must(t, err)
		testkit.Must(t, errors.Join(os.CopyFS(x.dir, r), r.Close()))
		check := staysAsItIs(t, x.dir)
		_, err = Recover(t.Context(), x.dir, Config{Dir: t.TempDir()})
		testkit.Must(t, err)
		check()

		db, err := raftboltdb.NewBoltStore(filepath.Join(x.dir, boltName))
		testkit.Must(t, err)
		testkit.Must(t, errors.Join(db.DeleteRange(0, 1<<62), db.Close())) // as after a leader's snapshot
		closeStore(t, storeOf(t, storeConfig{Dir: x.dir}))
	})
}

func TestOpenRefusesToReplaceTheUsersOpenFile(t *testing.T) {
	for _, s := range []setup{"Dir+Stable", "Dir+Log", "Dir"} {
		atSite(t, string(s), true, func(t *testing.T, x *site) {
			elsewhere := x.own
			x.own = x.dir
			err := x.run(s, func(context.Context, *Member) {})
			if !errors.Is(err, ErrLocked) || strings.Contains(err.Error(), "your Storage") != (s != "Dir") {
				t.Fatalf("got %v, want ErrLocked that names a Storage if there is one", err)
			}
			x.own = elsewhere
			testkit.Must(t, x.run(s, x.fill))
			testkit.Must(t, x.run(s, x.holds(filled)))
		})
	}
}

// Recover finds all data or fails, and never changes its source.
func TestRecoverOnlyReads(t *testing.T) {
	for _, c := range []struct {
		setup
		inDir bool // the user's stores are in the source
		want  error
	}{
		{"Dir", false, nil},
		{"Dir+Log+Stable", true, nil},
		{"Log+Stable+Snapshots", true, ErrDataInconsistency},
		{"Dir+Log", false, ErrBadArguments},
		{"Dir+Stable", false, ErrBadArguments},
		{"Dir+Snapshots", false, ErrBadArguments},
		{"Dir+Log+Stable", false, ErrBadArguments},
	} {
		atSite(t, string(c.setup), c.inDir, func(t *testing.T, x *site) {
			if c.inDir {
				x.own = x.dir
			}
			to := &site{t: t, dir: t.TempDir(), own: t.TempDir()}
			testkit.Must(t, x.run(c.setup, func(ctx context.Context, m *Member) {
				x.fill(ctx, m)
				if _, err := Recover(ctx, x.dir, Config{Dir: to.dir}); !errors.Is(err, ErrLocked) {
					t.Errorf("while it runs: got %v, want ErrLocked", err)
				}
			}))
			if c.want == nil { // a power loss has undone a rename
				names, _ := filepath.Glob(filepath.Join(x.dir, "*", "*.s*"))
				for _, name := range names {
					testkit.Must(t, os.Rename(name, name+".tmp"))
				}
			}
			defer staysAsItIs(t, x.dir)()
			_, err := Recover(t.Context(), x.dir, Config{Dir: to.dir})
			if !errors.Is(err, c.want) || err != nil && !strings.Contains(err.Error(), "from a backup") {
				t.Fatalf("got %v, want %v, and advice with an error", err, c.want)
			}
			if err == nil {
				testkit.Must(t, to.run("Dir+Snapshots", to.holds(filled)))
			}
		})
	}
}

func TestRecoverRefusesStoresThatItCannotFill(t *testing.T) {
	atSite(t, "Dir", true, func(t *testing.T, x *site) {
		testkit.Must(t, x.run("Dir", x.holds(0)))
		db, used := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
		_, err := used.Create(1, 5, 1, raft.Configuration{}, 0, nil)
		testkit.Must(t, err)
		for s, want := range map[Storage]error{
			{Log: db}: ErrBadArguments, {Stable: db}: ErrBadArguments, {Snapshots: used}: ErrBadArguments,
			{Snapshots: raft.NewInmemSnapshotStore()}: nil,
		} {
			if _, err := Recover(t.Context(), x.dir, Config{Dir: t.TempDir(), Storage: s}); !errors.Is(err, want) {
				t.Errorf("with %v: got %v, want %v", s.fields(), err, want)
			}
		}
	})
}

// lossyLog drops the Extensions of one type of entry.
type lossyLog struct {
	raft.LogStore
	of raft.LogType
}

func (s lossyLog) GetLog(index uint64, l *raft.Log) error {
	err := s.LogStore.GetLog(index, l)
	if l.Type == s.of {
		l.Extensions = nil
	}
	return err
}

func TestLogThatDropsAFieldAcknowledgesNothing(t *testing.T) {
	for _, kind := range []raft.LogType{raft.LogConfiguration, raft.LogCommand} {
		atSite(t, kind.String(), true, func(t *testing.T, x *site) {
			x.base.Storage.Log = lossyLog{raft.NewInmemStore(), kind}
			var stopped error
			err := x.run("Stable+Snapshots", func(ctx context.Context, m *Member) {
				if _, err := m.Session(ctx); err != nil {
					stopped = m.Err()
				}
			})
			if got := fmt.Sprint(err, stopped); !strings.Contains(got, "Data and Extensions") {
				t.Errorf("got %s, want an error that names the fields before the first write", got)
			}
		})
	}
}

// countedEnds counts the calls that end its one sink.
type countedEnds struct {
	raft.SnapshotStore
	raft.SnapshotSink
	ends int
}

func (s *countedEnds) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (_ raft.SnapshotSink, err error) {
	s.SnapshotSink, err = s.SnapshotStore.Create(v, index, term, c, at, t)
	return s, err
}

func (s *countedEnds) Close() error  { s.ends++; return nil }
func (s *countedEnds) Cancel() error { s.ends++; return nil }

func TestSinkIsEndedOnce(t *testing.T) {
	atSite(t, "Log+Stable", true, func(t *testing.T, x *site) {
		counted := &countedEnds{SnapshotStore: raft.NewInmemSnapshotStore()}
		x.base.Storage.Snapshots = counted
		testkit.Must(t, x.run("Log+Stable", func(ctx context.Context, m *Member) {
			x.fill(ctx, m)
			k, err := m.store.Snapshots.Create(1, 500, 2, raft.Configuration{}, 0, nil)
			testkit.Must(t, err)
			testkit.Must(t, errors.Join(k.Cancel(), k.Cancel(), k.Close()))
		}))
		if counted.ends != 2 {
			t.Errorf("two sinks were closed or canceled %d times, want 2", counted.ends)
		}
	})
}
