// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/transport/memnet"
	"go.etcd.io/bbolt"
)

// storeOf opens a store that must not fail.
func storeOf(t *testing.T, cfg storeConfig) *ensemble.Store {
	t.Helper()
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Fail = func(err error) { t.Errorf("it failed: %v", err) }
	s, err := openStore(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// refused opens a store that must not open, and checks the error and that
// nothing stays open.
func refused(t *testing.T, cfg storeConfig, code Code) error {
	t.Helper()
	cfg.Logger = slog.New(slog.DiscardHandler)
	s, err := openStore(cfg)
	if err == nil {
		s.Close()
		t.Fatalf("it was opened, want %v", code)
	}
	if e, ok := errors.AsType[*Error](err); !ok || e.Op != "open" || e.Path != cfg.Dir || e.Code != code {
		t.Fatalf("%v, want %v", err, code)
	}
	return err
}

// backdate gives a directory the layout of the first releases: its log is in
// the same file as the votes.
func backdate(t *testing.T, dir string) string {
	t.Helper()
	votes, err := raftstore.OpenBolt(dir, boltName, "")
	if err != nil {
		t.Fatal(err)
	}
	log, err := raftstore.OpenSegments(filepath.Join(dir, logName), votes)
	if err != nil {
		t.Fatal(err)
	}
	old, err := raftboltdb.NewBoltStore(filepath.Join(dir, "old"))
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"CurrentTerm", "Vote", "Identity", "Ensemble"} {
		if val, _ := votes.Get([]byte(key)); val != nil {
			err = errors.Join(err, old.Set([]byte(key), val))
		}
	}
	first, _ := log.FirstIndex()
	last, _ := log.LastIndex()
	for i := first; i <= last && last > 0; i++ {
		var l raft.Log
		err = errors.Join(err, log.GetLog(i, &l), old.StoreLog(&l))
	}
	if err := errors.Join(err, log.Close(), votes.Close(), old.Close(), os.RemoveAll(filepath.Join(dir, logName)), os.Rename(filepath.Join(dir, "old"), filepath.Join(dir, boltName))); err != nil {
		t.Fatal(err)
	}
	return dir
}

func closeStore(t *testing.T, s *ensemble.Store) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func fresh(t *testing.T, s *ensemble.Store) bool {
	t.Helper()
	f, err := s.Fresh()
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// bootstrap does what raft.BootstrapCluster does, up to a number of its two
// writes.
func bootstrap(t *testing.T, s *ensemble.Store, writes int) {
	t.Helper()
	if err := s.SetUint64([]byte("CurrentTerm"), 1); err != nil {
		t.Fatal(err)
	}
	if writes > 1 {
		if err := s.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
}

func keepsIdentity(t *testing.T, cfg storeConfig) {
	t.Helper()
	var first *ensemble.Store
	for i := range uint64(4) {
		s := storeOf(t, cfg)
		if first == nil {
			first = s
		}
		if s.ID == "" || s.ID != first.ID || s.StorageID != first.StorageID || s.Incarnation>>32 != i+1 {
			t.Errorf("start %d: %s, %s, %d; was %s, %s", i, s.ID, s.StorageID, s.Incarnation, first.ID, first.StorageID)
		}
		if fresh(t, s) != (i < 2) {
			t.Errorf("start %d: fresh is %v", i, i >= 2)
		}
		if i < 2 {
			bootstrap(t, s, int(i)+1) // the first is cut short by a crash
		}
		closeStore(t, s)
	}
	cfg.ID = "another"
	refused(t, cfg, ErrBadArguments)
}

// The identity is kept in Dir, or in the stores that the user supplied.
// Otherwise each start is a new member (D27).
func TestStoreKeepsTheMembersIdentity(t *testing.T) {
	keepsIdentity(t, storeConfig{Dir: filepath.Join(t.TempDir(), "a", "b")})
	keepsIdentity(t, storeConfig{Dir: backdate(t, t.TempDir())})
	mem := raft.NewInmemStore()
	keepsIdentity(t, storeConfig{Storage: Storage{Log: mem, Stable: mem}})
	other := raft.NewInmemStore()
	keepsIdentity(t, storeConfig{Dir: t.TempDir(), Storage: Storage{Log: other}})
	keepsIdentity(t, storeConfig{Dir: t.TempDir(), Storage: Storage{Stable: raft.NewInmemStore()}})
	a, b := storeOf(t, storeConfig{}), storeOf(t, storeConfig{})
	if a.ID == b.ID || a.StorageID == b.StorageID || a.Incarnation>>32 != 1 || !fresh(t, a) {
		t.Errorf("%+v, %+v", a, b)
	}
	closeStore(t, a)
	closeStore(t, b)
}

// A partial bootstrap is not yet state. A member that crashed during its
// bootstrap repeats it at the next start (P19).
func TestInterruptedBootstrapIsRepeated(t *testing.T) {
	interruptBootstrap(t, false)
	interruptBootstrap(t, true)
}

func interruptBootstrap(t *testing.T, old bool) {
	t.Helper()
	dir := t.TempDir()
	s := storeOf(t, storeConfig{Dir: dir})
	bootstrap(t, s, 1)
	closeStore(t, s)
	if old {
		backdate(t, dir)
	}
	m, err := Open(t.Context(), Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := m.Ready(ctx); err != nil {
		t.Error(err)
	}
}

// Only their owner can read a member's files.
func TestStoreFilesArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no modes")
	}
	dir := filepath.Join(t.TempDir(), "member")
	s := storeOf(t, storeConfig{Dir: dir})
	k, err := s.Snapshots.Create(1, 1, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Close(); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	var names []string
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if want := map[bool]fs.FileMode{true: 0o700, false: 0o600}[d.IsDir()]; info.Mode().Perm() != want {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		names = append(names, strings.TrimPrefix(path, dir))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"", "/LOCK", "/log", "/log/1.segment", "/raft.db", "/snapshots", "/snapshots/1-1-1.snapshot"}; !slices.Equal(names, want) {
		t.Errorf("%q", names)
	}
}

// A directory in use, a file in its place and a foreign lock on the log are
// told apart, and nothing stays open.
func TestStoreSaysWhyItCannotOpen(t *testing.T) {
	dir := t.TempDir()
	s := storeOf(t, storeConfig{Dir: dir, ID: "a"})
	if err := refused(t, storeConfig{Dir: dir, ID: "a"}, ErrLocked); !strings.Contains(err.Error(), strconv.Itoa(os.Getpid())) {
		t.Error(err)
	}
	closeStore(t, s)
	if err := refused(t, storeConfig{Dir: dir, ID: "b"}, ErrBadArguments); !strings.Contains(err.Error(), `"a"`) {
		t.Error(err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused(t, storeConfig{Dir: file}, ErrBadArguments)
	refused(t, storeConfig{Dir: filepath.Join(file, "below")}, ErrBadArguments)
	db, err := bbolt.Open(filepath.Join(dir, boltName), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	refused(t, storeConfig{Dir: dir}, ErrLocked)
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	closeStore(t, storeOf(t, storeConfig{Dir: dir}))
}

// Files that are damaged, truncated, lost or swapped are detected before the
// member serves anything, wherever its log is (P19).
func TestStoreDetectsDamage(t *testing.T) {
	flip := func(at int, name ...string) func(dir string) error {
		return func(dir string) error {
			path := filepath.Join(dir, filepath.Join(name...))
			b, err := os.ReadFile(path)
			if err == nil {
				b[at] ^= 4
				err = os.WriteFile(path, b, 0o600)
			}
			return err
		}
	}
	pages := os.Getpagesize()
	damages := map[string]func(dir string) error{
		"a meta page":         flip(60, boltName),
		"the other meta page": flip(pages+60, boltName),
		"the votes are cut":   func(dir string) error { return os.Truncate(filepath.Join(dir, boltName), int64(3*pages)) },
		"the votes are empty": func(dir string) error { return os.Truncate(filepath.Join(dir, boltName), 0) },
		"the votes are of zeros": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, boltName), make([]byte, 1<<16), 0o600)
		},
		"no votes":    func(dir string) error { return os.Remove(filepath.Join(dir, boltName)) },
		"no snapshot": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "snapshots")) },
		"an older snapshot": func(dir string) error {
			return os.Rename(filepath.Join(dir, "snapshots", "1-30-1.snapshot"), filepath.Join(dir, "snapshots", "1-20-1.snapshot"))
		},
		"a snapshot of the past": func(dir string) error {
			return os.Rename(filepath.Join(dir, "snapshots", "1-30-1.snapshot"), filepath.Join(dir, "snapshots", "2-30-1.snapshot"))
		},
	}
	checkDamageIsDetected(t, true, damages)
	segment := func(dir string) string { return filepath.Join(dir, logName, "1.segment") }
	damages["a segment's opening"] = flip(20, logName, "1.segment")
	damages["a segment's middle"] = flip(30_000, logName, "1.segment")
	damages["the log is cut"] = func(dir string) error { return os.Truncate(segment(dir), 1<<20) }
	damages["the log is empty"] = func(dir string) error { return os.Truncate(segment(dir), 0) }
	damages["the log is of zeros"] = func(dir string) error { return os.WriteFile(segment(dir), make([]byte, 4<<20), 0o600) }
	damages["no segment"] = func(dir string) error { return os.Remove(segment(dir)) }
	damages["no log"] = func(dir string) error { return os.RemoveAll(filepath.Join(dir, logName)) }
	checkDamageIsDetected(t, false, damages)
}

func checkDamageIsDetected(t *testing.T, old bool, damages map[string]func(dir string) error) {
	t.Helper()
	template := t.TempDir()
	s := storeOf(t, storeConfig{Dir: template})
	bootstrap(t, s, 2)
	for i := range uint64(40) {
		if err := s.StoreLog(&raft.Log{Index: i + 2, Term: 1, Data: bytes.Repeat([]byte("entry"), 500)}); err != nil {
			t.Fatal(err)
		}
	}
	k, err := s.Snapshots.Create(1, 30, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(k.Close(), s.DeleteRange(1, 25)); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	if old {
		backdate(t, template)
	}
	for name, damage := range damages {
		dir := filepath.Join(t.TempDir(), "member")
		if err := os.CopyFS(dir, os.DirFS(template)); err != nil {
			t.Fatal(err)
		}
		if err := damage(dir); err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			refused(t, storeConfig{Dir: dir}, ErrDataInconsistency)
			refused(t, storeConfig{Dir: dir}, ErrDataInconsistency) // the first attempt has not repaired it
		})
	}
	dir := filepath.Join(t.TempDir(), "member")
	if err := os.CopyFS(dir, os.DirFS(template)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, boltName+".tmp"), []byte("what a crash has left"), 0o600); err != nil {
		t.Fatal(err)
	}
	closeStore(t, storeOf(t, storeConfig{Dir: dir}))
}

// The log's files take no more space than it needs.
func TestLogFilesAreBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes 400 MB")
	}
	dir := t.TempDir()
	size := func() (sum int64) {
		for _, pattern := range []string{boltName, logName + "/*"} {
			paths, err := filepath.Glob(filepath.Join(dir, pattern))
			if err != nil {
				t.Fatal(err)
			}
			for _, path := range paths {
				info, err := os.Stat(path)
				if err != nil {
					t.Fatal(err)
				}
				sum += info.Size()
			}
		}
		return sum
	}
	s := storeOf(t, storeConfig{Dir: dir})
	bootstrap(t, s, 2)
	next := uint64(2)
	fill := func(entries int) {
		for range entries {
			var logs []*raft.Log
			for range 4 {
				logs = append(logs, &raft.Log{Index: next, Term: 1, Data: bytes.Repeat([]byte{byte(next)}, 1<<20)})
				next++
			}
			if err := s.StoreLogs(logs); err != nil {
				t.Fatal(err)
			}
		}
	}
	snapshot := func() {
		k, err := s.Snapshots.Create(1, next-3, 1, raft.Configuration{}, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(k.Close(), s.DeleteRange(1, next-3)); err != nil {
			t.Fatal(err)
		}
	}
	fill(25)
	snapshot()
	peak := size()
	fill(25)
	snapshot()
	if size() > peak+peak/4 {
		t.Errorf("the file grew from %d to %d bytes", peak, size())
	}
	closeStore(t, s)
	before, err := os.ReadFile(filepath.Join(dir, "snapshots", fmt.Sprintf("1-%d-2.snapshot", next-3)))
	if err != nil || len(before) == 0 {
		t.Fatal(err)
	}
	for range 2 {
		s = storeOf(t, storeConfig{Dir: dir})
		if size() > 40<<20 {
			t.Errorf("%d bytes for %d", size(), s.LogBytes())
		}
		for i := next - 2; i < next; i++ {
			var l raft.Log
			if err := s.ReadLog(i, &l); err != nil || !bytes.Equal(l.Data, bytes.Repeat([]byte{byte(i)}, 1<<20)) {
				t.Errorf("entry %d: %v", i, err)
			}
		}
		if fresh(t, s) {
			t.Error("the term is gone")
		}
		closeStore(t, s)
	}
}

// flaky is a user's storage that fails from one call on.
type flaky struct {
	*raft.InmemStore
	mu   sync.Mutex
	left int
}

var errFlaky = errors.New("no space left on device")

func (f *flaky) call() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.left--; f.left < 0 {
		return errFlaky
	}
	return nil
}

func (f *flaky) GetLog(i uint64, l *raft.Log) error {
	return cmpErr(f.call(), func() error { return f.InmemStore.GetLog(i, l) })
}

func (f *flaky) StoreLogs(l []*raft.Log) error {
	return cmpErr(f.call(), func() error { return f.InmemStore.StoreLogs(l) })
}

func (f *flaky) Set(k, v []byte) error {
	return cmpErr(f.call(), func() error { return f.InmemStore.Set(k, v) })
}

func (f *flaky) Get(k []byte) (v []byte, err error) {
	if err := f.call(); err != nil {
		return nil, err
	}
	return f.InmemStore.Get(k)
}

func cmpErr(err error, f func() error) error {
	if err != nil {
		return err
	}
	return f()
}

// Whichever call of the storage fails, the host's goroutine survives, and gets
// the error from Open or from Err (P22).
func TestStorageFailureIsReturnedAsAnError(t *testing.T) {
	for n, more := 0, true; more; n++ {
		synctest.Test(t, func(t *testing.T) {
			f := &flaky{InmemStore: raft.NewInmemStore(), left: n}
			opened := make(chan error, 1)
			var m *Member
			go func() {
				err := errors.New("its goroutine exited")
				defer func() { opened <- err }()
				m, err = Open(t.Context(), Config{Storage: Storage{Log: f, Stable: f}, Logger: slog.New(slog.DiscardHandler)})
			}()
			if err := <-opened; err != nil {
				if !errors.Is(err, errFlaky) {
					t.Errorf("call %d: open: %v", n, err)
				}
				return
			}
			defer m.Close()
			s, err := m.Session(t.Context())
			if err == nil {
				_, err = s.Create(t.Context(), "/a", nil, Persistent)
			}
			if f.mu.Lock(); f.left >= 0 {
				more = false
			}
			f.mu.Unlock()
			if !more {
				if err != nil {
					t.Errorf("call %d: %v", n, err)
				}
				return
			}
			<-m.Done()
			if !errors.Is(m.Err(), errFlaky) || err != nil && !errors.Is(err, ErrClosed) {
				t.Errorf("call %d: %v, Err %v", n, err, m.Err())
			}
		})
	}
}

// The errors of the store have codes.
func TestStoreErrorsHaveCodes(t *testing.T) {
	for err, code := range map[error]Code{
		&raftstore.LockedError{}: ErrLocked, &raftstore.IdentityError{}: ErrBadArguments, &raftstore.CorruptError{}: ErrDataInconsistency,
		&raftstore.PanicError{}: ErrDataInconsistency, errFlaky: ErrSystem,
	} {
		if got := storeError("dir", fmt.Errorf("wrapped: %w", err)); !errors.Is(got, code) || !errors.Is(got, err) {
			t.Errorf("%v, want %v", got, code)
		}
	}
}

// reopenAndWrite opens a member, checks that it has the writes of the earlier
// runs, and adds those of one more.
func reopenAndWrite(t *testing.T, dir string, before int) {
	t.Helper()
	ctx := t.Context()
	m, err := Open(ctx, Config{ID: "m", Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for n := range before + 1 {
		for i := range 40 {
			path, want := fmt.Sprintf("/run-%d/%02d", n, i), fmt.Sprintf("value %d of run %d", i, n)
			if n == before {
				if _, err := s.Create(ctx, path, []byte(want), Parents); err != nil {
					t.Fatal(err)
				}
				if n == 0 && i == 20 {
					if err := m.Compact(ctx); err != nil {
						t.Fatal(err)
					}
				}
			}
			if got, _, err := s.Get(ctx, path); string(got) != want || err != nil {
				t.Fatalf("%s is %q, %v", path, got, err)
			}
		}
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
}

// The directories of all releases open whole and accept writes. A release's
// sample never changes; -update writes the newest one if it is missing.
func TestDirectoriesOfAllFormatsOpen(t *testing.T) {
	if binary.NativeEndian.Uint16([]byte{1, 0}) != 1 {
		t.Skip("bbolt's files are for machines of one byte order")
	}
	const newest = "testdata/formats/member-v2.zip"
	if _, err := os.Stat(newest); *update && errors.Is(err, fs.ErrNotExist) {
		dir := t.TempDir()
		reopenAndWrite(t, dir, 0)
		reopenAndWrite(t, dir, 1)
		f, err := os.Create(newest)
		if err != nil {
			t.Fatal(err)
		}
		w := zip.NewWriter(f)
		if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"testdata/formats/member-v1.zip", newest} {
		r, err := zip.OpenReader(name)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		dir := t.TempDir()
		if err := os.CopyFS(dir, r); err != nil {
			t.Fatal(err)
		}
		for n := range 3 {
			reopenAndWrite(t, dir, 2+n)
		}
		if in, err := Inspect(t.Context(), dir, nil); in.Layout != 2 || err != nil {
			t.Errorf("%s has layout %d now, %v", name, in.Layout, err)
		}
		found, err := Recover(t.Context(), dir, Config{Dir: filepath.Join(t.TempDir(), "new")})
		if err != nil || found.Znodes < 200 {
			t.Errorf("%s: %+v, %v", name, found, err)
		}
	}
}

// A backup can be restored into an ensemble of any format. Parents that a
// backup of the first format had written to are kept from then on. A backup of
// a newer format is never sent to members that may not know it.
func TestBackupIsRestoredIntoAnotherFormat(t *testing.T) {
	backup := func(feature uint64) []byte {
		w := newBareState(feature)
		w.txn(w.open(), OpCreate("/written/child", nil, Parents), OpCreate("/bare/child", nil, Parents), OpSet("/written", []byte("1000"), AnyVersion))
		return written(t, w.State)
	}
	for _, from := range []uint64{1, 2, 3} {
		for _, to := range []uint64{1, 2, 3} {
			ctx, m, _ := alone(t, Config{})
			tamper(m, func(st *state.State) { st.Feature = to }) // until the next write
			parts, err := m.readBackup(ctx, bytes.NewReader(backup(from)))
			if err != nil {
				t.Fatal(err)
			}
			if format := uint64(parts[0][len("zk snapshot\n")]); format != min(from, to) {
				t.Errorf("from %d to %d: it is sent in format %d", from, to, format)
			}
			w := newBareState(to)
			old := w.open()
			for i, p := range parts {
				w.do(state.Request{Kind: state.ReqPart, Restore: 1, Number: uint64(i), Data: string(p)})
			}
			if err := w.Prepare(); err != nil {
				t.Fatal(err)
			}
			w.do(state.Request{Kind: state.ReqRestore, Restore: 1, Number: uint64(len(parts))})
			checkSnapshot(t, w.State)
			if w.Feature != to || w.Session(old) != nil {
				t.Errorf("from %d to %d: it is at format %d", from, to, w.Feature)
			}
			w.txn(w.open(), OpDelete("/written/child", AnyVersion), OpDelete("/bare/child", AnyVersion))
			due, _ := w.Overdues("", 10, func(mtime int64) int64 { return mtime })
			if len(due) != 1 || due[0].Path != "/bare" {
				t.Errorf("from %d to %d: to be reaped are %+v", from, to, due)
			}
		}
	}
}

// sample returns the file name of a format's sample. Every later version must
// read it with the same result. The samples of a released version never change.
// A new version gets its own files, written by
//
//	go test -run Formats -update .
func sample(kind string, version int) string {
	return fmt.Sprintf("testdata/formats/%s-v%d.txt", kind, version)
}

// checkSample compares what this version writes with its sample.
func checkSample(t *testing.T, name string, got []byte) {
	t.Helper()
	if *update {
		if err := os.WriteFile(name, got, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s holds\n%.2000q\nand this version writes\n%.2000q", name, want, got)
	}
}

// sampleOps has every kind of operation.
func sampleOps() []Op {
	return []Op{
		OpCreate("/a", []byte("x"), Ephemeral|Sequential).WithACL(ACL{PermAll, state.SchemeDigest, "u:h"}, ACL{99, state.SchemeIP, "10.0.0.0/8"}),
		OpCreate("/b/c", nil, Parents).WithTTL(time.Millisecond), OpSet("/a", []byte{}, 7), OpDelete("/a", AnyVersion), OpCheck("/a", -5), OpCheckCreated("/a", 300),
		OpCheckAbsent("/b"), OpCheckChildren("/b", GreaterEq, 12), OpSetACL("/a", ReadACL(), 1), {&state.Op{Kind: state.DeleteTree, Path: "/b"}},
	}
}

func sampleEpoch() *state.Epoch {
	return &state.Epoch{Cluster: "c", Members: []state.Member{{ID: "m1", Storage: "s1", Addr: "a1", Removed: false, Client: "h:2181"}, {ID: "m2", Storage: "", Addr: "", Removed: true, Client: ""}}}
}

// sampleLog is the log of a small ensemble, with every kind of entry. Some
// batches are repeated, leave a gap, or come from a member that is not in the
// configuration.
func sampleLog(version int) (entries []raft.Log) {
	add := func(typ raft.LogType, data []byte, change func(*state.Stamp)) {
		s := state.Stamp{Now: 1_700_000_000_000 + int64(len(entries))*1000, Feature: min(uint64(version), 1+uint64(len(entries)/16))} // the last step is taken on the way
		if change != nil {
			change(&s)
		}
		l := raft.Log{Index: uint64(len(entries) + 1), Term: 1 + uint64(len(entries)/12), Type: typ, Data: data}
		if typ == raft.LogCommand {
			l.Extensions = state.AppendStamp(nil, s)
		}
		entries = append(entries, l)
	}
	add(raft.LogConfiguration, raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
		{ID: "m1", Address: "m1", Suffrage: raft.Voter}, {ID: "m2", Address: "m2", Suffrage: raft.Nonvoter},
	}}), nil)
	add(raft.LogCommand, state.AppendEpoch(nil, sampleEpoch()), nil)
	numbers := map[string]uint64{}
	frame := func(origin string, skip uint64, change func(*state.Stamp), requests ...state.Request) {
		numbers[origin] += skip
		f := &state.Batch{Origin: origin, Incarnation: 2, Number: numbers[origin]}
		if numbers[origin] > 1 {
			f.Acked = numbers[origin] - 2
		}
		for _, q := range requests {
			f.Requests = append(f.Requests, state.AppendRequest(nil, &q))
		}
		add(raft.LogCommand, state.AppendBatch(nil, f), change)
	}
	id := SessionID(1<<56 | (1_700_000_000_000+2000)&(1<<40-1)<<16)
	txn := func(ops ...Op) state.Request {
		return state.Request{Kind: state.ReqTxn, Session: id, AttachZxid: 1, Ops: steps(ops...)}
	}
	frame("m1", 1, nil, state.Request{Kind: state.ReqOpen, Timeout: 10_000, Password: "pw", Name: "n", Limit: 50, IDs: []state.Identity{{Scheme: state.SchemeDigest, ID: "u:h"}}})
	frame("m1", 1, nil, txn(sampleOps()...), txn(), txn(OpCreate("/p", []byte("x"), Persistent), OpCreate("/p/e-", nil, Ephemeral|Sequential)))
	frame("m1", 0, nil, txn(OpDelete("/p", AnyVersion))) // again
	frame("m1", 2, nil, txn(OpDelete("/p", AnyVersion))) // a gap
	numbers["m1"] -= 2
	for i, o := range sampleOps() {
		frame("m1", 1, func(s *state.Stamp) { s.Quota, s.NoTTL = i%2 == 0, i%3 == 0 }, txn(o), txn(OpCreate("/p/n-", nil, Sequential), OpSet("/p", fmt.Append(nil, i), AnyVersion)))
	}
	frame("m2", 1, nil, state.Request{Kind: state.ReqMember, Member: state.Member{ID: "m2", Storage: "s2", Addr: "host:2"}}, state.Request{Kind: state.ReqOpen, Timeout: 1000})
	local := state.LocalID | 7
	frame("m2", 1, nil, state.Request{Kind: state.ReqLocal, IDs: []state.Identity{{Scheme: state.SchemeDigest, ID: "u:h"}}, Ops: steps(OpSet("/p", nil, AnyVersion), OpCreate("/p/l-", nil, Sequential))},
		state.Request{Kind: state.ReqLocal, Ops: steps(OpCreate("/p/e", nil, Ephemeral))}, state.Request{Kind: state.ReqOpen, Session: local, Timeout: 1000},
		state.Request{Kind: state.ReqTxn, Session: local, Ops: steps(OpCreate("/p/e", nil, Ephemeral))})
	frame("m3", 1, nil, txn(OpDelete("/p", AnyVersion))) // a stranger
	frame("m1", 1, nil, txn(OpCreate("/c/d", nil, Parents|Container), OpCreate("/t", nil, Persistent).WithTTL(500*time.Millisecond)), state.Request{Kind: state.ReqKill, Session: id}, state.Request{})
	frame("m1", 1, nil, txn(OpCreate("/zookeeper/quota/p/zookeeper_limits", []byte("countHardLimit=3"), Parents), OpCreate("/zookeeper/quota/p/zookeeper_stats", nil, Persistent)))
	frame("m1", 1, func(s *state.Stamp) { s.Quota = true }, txn(OpCreate("/p/over", nil, Persistent)), state.Request{Kind: state.ReqExpire, Session: id, AttachZxid: 1, Term: 99})
	if version >= 2 {
		frame("m1", 1, nil, txn(OpCreate("/g/h/i", nil, Parents), OpSet("/g", nil, AnyVersion)))
	}
	if version >= 3 {
		for len(entries) < 32 {
			frame("m1", 1, nil, txn(OpSet("/g", nil, AnyVersion)))
		}
		frame("m1", 1, nil, txn(OpCreate("/twice", nil, Persistent).WithACL(ACL{PermRead, state.SchemeAuth, ""}, ACL{PermRead, state.SchemeDigest, "u:h"}, ACL{PermRead, state.SchemeDigest, "u:h"})))
		for _, servers := range [][]raft.Server{{{ID: "m1", Address: "m1", Suffrage: raft.Voter}}, {{ID: "m1", Address: "m1", Suffrage: raft.Voter}, {ID: "m2", Address: "another", Suffrage: raft.Nonvoter}}} {
			add(raft.LogConfiguration, raft.EncodeConfiguration(raft.Configuration{Servers: servers}), nil)
			frame("m1", 1, nil, state.Request{Kind: state.ReqMember, Member: state.Member{ID: "m2", Storage: "another", Addr: "host:3"}})
		}
		numbers["m2"] = 0 // it counts from the beginning
		frame("m2", 1, nil, state.Request{Kind: state.ReqOpen, Timeout: 1000})
	}
	for n := uint64(1); version >= 5 && len(entries) < 68; n++ { // refused until the format is raised
		q := txn(OpCreate("/numbered-", nil, Sequential))
		q.Kind, q.Number, q.Acked = state.ReqNumbered, n+1, n-1
		frame("m1", 1, nil, q, q)
	}
	if version >= 6 {
		for len(entries) < 82 {
			frame("m1", 1, nil, txn(OpSet("/g", nil, AnyVersion)))
		}
		servers := []raft.Server{{ID: "m1", Address: "m1", Suffrage: raft.Voter}, {ID: "m4", Address: "s4", Suffrage: raft.Nonvoter}}
		add(raft.LogConfiguration, raft.EncodeConfiguration(raft.Configuration{Servers: servers}), nil)
		frame("m4", 1, nil, state.Request{Kind: state.ReqOpen, Timeout: 1000}) // it does not name its stay
	}
	add(raft.LogCommand, state.AppendEpoch(nil, &state.Epoch{}), nil)
	return entries
}

// A log gives the same state in every version, also by way of a snapshot (P18,
// DM-125).
func TestLogsOfAllFormatsGiveTheSameState(t *testing.T) {
	fresh := func() *fsm {
		warn := &warnings{log: slog.New(slog.DiscardHandler), hooks: &Hooks{}, leading: func() bool { return false }}
		return &fsm{Replica: hosted.NewReplica(), watches: watch.NewTable(nil, nil), warn: warn, restored: func(int64, int64) {}}
	}
	// apply does what the ensemble does with an entry.
	apply := func(f *fsm, l *raft.Log) {
		if l.Type == raft.LogConfiguration {
			f.Configure(ensemble.Servers(l))
			return
		}
		st, err := state.ReadStamp(l.Extensions)
		if err != nil {
			t.Fatal(err)
		}
		st.Term = l.Term
		if l.Data[0] == state.CommandEpoch {
			e, err := state.ReadEpoch(l.Data)
			if err != nil {
				t.Fatal(err)
			}
			f.Lead(e, st)
			return
		}
		fr, err := state.ReadBatch(l.Data)
		if err != nil {
			t.Fatal(err)
		}
		for w := (ensemble.Work{Batch: &fr, Stamp: st}); !w.Over; {
			if err := f.Apply(&w); err != nil {
				t.Fatal(err)
			}
		}
	}
	text := func(entries []raft.Log, s *fsm) []byte {
		var b bytes.Buffer
		for _, e := range entries {
			fmt.Fprintf(&b, "%d %d %d x%x x%x\n", e.Index, e.Term, e.Type, e.Extensions, e.Data)
		}
		fmt.Fprintf(&b, "digest %016x zxid %d\n", stateOf(s).Digest(), stateOf(s).Zxid)
		return b.Bytes()
	}
	for v := range state.NewestFormat {
		s, entries := fresh(), sampleLog(v+1)
		for i := range entries {
			apply(s, &entries[i])
		}
		checkSnapshot(t, stateOf(s))
		if stateOf(s).Find("/p") == nil || stateOf(s).Find("/c/d") == nil || stateOf(s).Find("/p/e") == nil || stateOf(s).Size().Sessions != []int{3, 3, 4}[min(v, 2)] {
			t.Fatalf("the sample does not do what it should: %q, %d sessions", listing(stateOf(s)), stateOf(s).Size().Sessions)
		}
		checkSample(t, sample("log", v+1), text(entries, s))
	}

	files, err := filepath.Glob("testdata/formats/log-v*.txt")
	if err != nil || len(files) != state.NewestFormat {
		t.Fatalf("%q, %v", files, err)
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		var entries []raft.Log
		end := ""
		for text := range strings.Lines(string(b)) {
			f := strings.Fields(text)
			if f[0] == "digest" {
				end = strings.TrimSpace(text)
				continue
			}
			number := func(i int) uint64 {
				n, err := strconv.ParseUint(f[i], 10, 64)
				if err != nil {
					t.Fatal(err)
				}
				return n
			}
			bytes := func(i int) []byte {
				b, err := hex.DecodeString(f[i][1:])
				if err != nil {
					t.Fatal(err)
				}
				return b
			}
			entries = append(entries, raft.Log{Index: number(0), Term: number(1), Type: raft.LogType(number(2)), Extensions: bytes(3), Data: bytes(4)})
		}
		for from := range len(entries) { // a snapshot after each entry
			s := fresh()
			for i := range entries {
				apply(s, &entries[i])
				if i == from {
					s.Replace(checkSnapshot(t, stateOf(s)))
				}
			}
			if got := fmt.Sprintf("digest %016x zxid %d", stateOf(s).Digest(), stateOf(s).Zxid); got != end {
				t.Fatalf("%s with a snapshot after entry %d: %s, want %s", name, from+1, got, end)
			}
		}
		alone := state.New() // as Recover reads it
		for i := range entries {
			if _, err := ensemble.ReplayEntry(alone, &entries[i]); err != nil {
				t.Fatal(err)
			}
		}
		if got := fmt.Sprintf("digest %016x zxid %d", alone.Digest(), alone.Zxid); got != end {
			t.Fatalf("%s without its ensemble: %s, want %s", name, got, end)
		}
	}
}

// newerSnapshots are what a later release may write, given what this one
// writes.
var newerSnapshots = map[string]func(t *testing.T, b []byte) []byte{
	"a newer format": func(t *testing.T, b []byte) []byte {
		b = bytes.Clone(b)
		b[len("zk snapshot\n")] = state.NewestFormat + 1
		return b
	},
	"a newer feature level": func(t *testing.T, b []byte) []byte {
		s, err := state.ReadSnapshot(bytes.NewReader(b))
		if err != nil {
			t.Fatal(err)
		}
		s.Feature = state.NewestFormat + 1
		return written(t, s)
	},
}

// saysNewer checks that an error names the remedy, and does not call anything
// damaged.
func saysNewer(t *testing.T, err error) {
	t.Helper()
	if CodeOf(err) != ErrUnimplemented || errors.Is(err, ErrDataInconsistency) || !strings.Contains(err.Error(), "a newer release of this module is needed") {
		t.Errorf("%v", err)
	}
}

// A directory that a newer release has written is never called damaged,
// whatever is newer in it. No older snapshot replaces the newest. The directory
// is unchanged, so the newer release opens it.
func TestNewerDirectoryIsRefusedUnchanged(t *testing.T) {
	template := t.TempDir()
	m, err := Open(t.Context(), Config{Dir: template, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s, err := m.Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Create(t.Context(), "/a", nil, Persistent); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(m.ensemble.Snapshots.Take(), m.Close()); err != nil {
		t.Fatal(err)
	}
	for name, change := range newerSnapshots {
		for _, older := range []string{"alone", "beside an older one"} {
			t.Run(name+" "+older, func(t *testing.T) {
				dir := t.TempDir()
				if err := os.CopyFS(dir, os.DirFS(template)); err != nil {
					t.Fatal(err)
				}
				files, err := raftstore.OpenFiles(filepath.Join(dir, "snapshots"), slog.New(slog.DiscardHandler))
				if err != nil {
					t.Fatal(err)
				}
				list, err := files.List()
				if err != nil || len(list) != 1 {
					t.Fatal(list, err)
				}
				meta, r, err := files.Open(list[0].ID)
				if err != nil {
					t.Fatal(err)
				}
				b, err := io.ReadAll(r)
				if err := errors.Join(err, r.Close()); err != nil {
					t.Fatal(err)
				}
				sink, err := files.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := sink.Write(change(t, b)); err != nil {
					t.Fatal(err)
				}
				if err := sink.Close(); err != nil {
					t.Fatal(err)
				}
				if older == "alone" {
					if err := os.Remove(filepath.Join(dir, "snapshots", list[0].ID)); err != nil {
						t.Fatal(err)
					}
				}
				for range 2 {
					m, err := Open(t.Context(), Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
					if err == nil {
						m.Close()
						t.Fatal("it was opened")
					}
					saysNewer(t, err)
				}
			})
		}
	}
}

// A backup of a newer release is refused in the same words, and changes
// nothing.
func TestNewerBackupIsRefused(t *testing.T) {
	ctx, m, s := alone(t, Config{Logger: slog.New(slog.DiscardHandler)})
	if _, err := s.Create(ctx, "/a", nil, Persistent); err != nil {
		t.Fatal(err)
	}
	for _, change := range newerSnapshots {
		saysNewer(t, m.Restore(ctx, bytes.NewReader(change(t, written(t, stateOf(m.fsm))))))
	}
	if m.Err() != nil || stateOf(m.fsm).Find("/a") == nil {
		t.Errorf("%v, %q", m.Err(), listing(stateOf(m.fsm)))
	}
}

// A member that is sent the snapshot of a newer release stops and says what it
// needs.
func TestNewerSnapshotStopsTheMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		ctx, m, s := alone(t, Config{ID: "m", Transport: net.Host("m"), Logger: slog.New(slog.DiscardHandler)})
		for range 300 {
			if _, err := s.Create(ctx, "/a-", nil, Sequential); err != nil {
				t.Fatal(err)
			}
		}
		tamper(m, func(st *state.State) { st.Feature = state.NewestFormat + 1 })
		if err := m.ensemble.Snapshots.Take(); err != nil {
			t.Fatal(err)
		}
		late, err := Open(ctx, Config{ID: "n", Join: []string{"m"}, NonVoter: true, Transport: net.Host("n"), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer late.Close()
		select {
		case <-late.Done():
		case <-time.After(time.Minute):
			t.Fatal("it does not stop")
		}
		saysNewer(t, late.Err())
	})
}
