// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/test/testsize"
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
			t.Errorf("start %d: %s, %s, %d; was %s, %s, want the same ids and start %d in the incarnation", i, s.ID, s.StorageID, s.Incarnation, first.ID, first.StorageID, i+1)
		}
		if fresh(t, s) != (i < 2) {
			t.Errorf("start %d: fresh is %v, want %v", i, i >= 2, i < 2)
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
// Otherwise each start is a new member (D18).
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
		t.Errorf("got %+v, %+v, want two new stores with different ids", a, b)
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
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only catches a hang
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
			t.Errorf("%s has mode %v, want %v", path, info.Mode(), want)
		}
		names = append(names, strings.TrimPrefix(path, dir))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"", "/LOCK", "/log", "/log/1.segment", "/raft.db", "/snapshots", "/snapshots/1-1-1.snapshot"}; !slices.Equal(names, want) {
		t.Errorf("got %q, want %q", names, want)
	}
}

// A directory in use, a file in its place and a foreign lock on the log are
// told apart, and nothing stays open.
func TestStoreSaysWhyItCannotOpen(t *testing.T) {
	dir := t.TempDir()
	s := storeOf(t, storeConfig{Dir: dir, ID: "a"})
	if err := refused(t, storeConfig{Dir: dir, ID: "a"}, ErrLocked); !strings.Contains(err.Error(), strconv.Itoa(os.Getpid())) {
		t.Errorf("got %v, want it to name process %d", err, os.Getpid())
	}
	closeStore(t, s)
	if err := refused(t, storeConfig{Dir: dir, ID: "b"}, ErrBadArguments); !strings.Contains(err.Error(), `"a"`) {
		t.Errorf("got %v, want it to name the member \"a\"", err)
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
	testsize.LongOnly(t, "it writes 400 MB")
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
		t.Errorf("the file grew from %d to %d bytes, want at most a quarter more", peak, size())
	}
	closeStore(t, s)
	before, err := os.ReadFile(filepath.Join(dir, "snapshots", fmt.Sprintf("1-%d-2.snapshot", next-3)))
	if err != nil || len(before) == 0 {
		t.Fatalf("read %d bytes, %v, want a snapshot", len(before), err)
	}
	for range 2 {
		s = storeOf(t, storeConfig{Dir: dir})
		if size() > 40<<20 {
			t.Errorf("%d bytes for %d, want at most 40 MiB", size(), s.LogBytes())
		}
		for i := next - 2; i < next; i++ {
			var l raft.Log
			if err := s.ReadLog(i, &l); err != nil || !bytes.Equal(l.Data, bytes.Repeat([]byte{byte(i)}, 1<<20)) {
				t.Errorf("entry %d: %v, want 1 MiB of the byte %d", i, err, byte(i))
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
	f.left--
	if f.left < 0 {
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
					t.Errorf("call %d: open: %v, want %v", n, err, errFlaky)
				}
				return
			}
			defer m.Close()
			s, err := m.Session(t.Context())
			if err == nil {
				_, err = s.Create(t.Context(), "/a", nil, Persistent)
			}
			f.mu.Lock()
			if f.left >= 0 {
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
				t.Errorf("call %d: %v, Err %v, want no error or ErrClosed, and Err %v", n, err, m.Err(), errFlaky)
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
