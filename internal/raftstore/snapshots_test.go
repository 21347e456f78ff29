// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// logged opens a store with entries from first to last, all of one term, and a term of 9.
func logged(t *testing.T, first, last, term uint64) (*Store, *failures) {
	t.Helper()
	s, told := opened(t, newDisk())
	if err := s.SetUint64(keyTerm, 9); err != nil {
		t.Fatal(err)
	}
	for i := first; i <= last; i++ {
		if err := s.StoreLog(entry(i, term, "")); err != nil {
			t.Fatal(err)
		}
	}
	return s, told
}

func guarded(t *testing.T, s *Store, under raft.SnapshotStore) raft.SnapshotStore {
	t.Helper()
	snaps, err := s.GuardSnapshots(under)
	if err != nil {
		t.Fatal(err)
	}
	return snaps
}

// A snapshot that is written through the guard is read back unchanged.
func TestGuardedSnapshotRoundTrips(t *testing.T) {
	s, told := logged(t, 1, 9, 2)
	snaps := guarded(t, s, NewMemory(quiet))
	id := mustSave(t, snaps, 5, 2, "some state")
	if m, data, err := loadSnapshot(snaps, id); data != "some state" || m.Index != 5 || err != nil {
		t.Errorf("got %+v, %q, %v, want \"some state\" at index 5", m, data, err)
	}
	k, err := snaps.Create(1, 6, 2, configuration, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(k.Cancel(), k.Cancel()); err != nil || len(ids(t, snaps)) != 1 {
		t.Error(err)
	}
	if _, _, err := snaps.Open("2-99-1.snapshot"); err == nil { // it was replaced meanwhile
		t.Error("opened a snapshot that does not exist")
	}
	told.none(t)
}

// An older snapshot replaces a damaged one if the log covers the difference.
// Otherwise acknowledged writes would be lost, so the member stops (P19).
func TestOlderSnapshotReplacesDamagedOne(t *testing.T) {
	for name, c := range map[string]struct {
		first, last, term uint64 // of the log
		older, newest     uint64 // indexes
		falls             bool
	}{
		"all of it is in the log":      {1, 30, 2, 10, 20, true},
		"just enough is in the log":    {11, 20, 2, 10, 20, true},
		"the same state twice":         {11, 30, 2, 10, 10, true},
		"the first entry is gone":      {12, 30, 2, 10, 20, false},
		"the last entry is not there":  {5, 19, 2, 10, 20, false},
		"no log":                       {1, 0, 0, 10, 20, false},
		"entries that were overridden": {1, 30, 1, 10, 20, false},
	} {
		s, told := logged(t, c.first, c.last, c.term)
		files := NewMemory(quiet)
		older := mustSave(t, files, c.older, 2, "older")
		newest := mustSave(t, files, c.newest, 2, "newest")
		snaps := guarded(t, s, files)
		want := []string{newest}
		if c.falls {
			want = append(want, older)
		}
		if got := ids(t, snaps); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
		files.folder.(*memory).files[newest][0] ^= 1
		if _, _, err := snaps.Open(newest); !is[*CorruptError](err) {
			t.Errorf("%s: got %v, want a CorruptError", name, err)
		}
		if !c.falls {
			if !is[*CorruptError](told.only(t)) {
				t.Errorf("%s: Fail got %v, want a CorruptError", name, told.errs)
			}
			continue
		}
		told.none(t)
		if got := ids(t, snaps); !slices.Equal(got, []string{older}) {
			t.Errorf("%s: got %v, want only %v", name, got, older)
		}
		if _, data, err := loadSnapshot(snaps, older); data != "older" || err != nil {
			t.Errorf("%s: got %q, %v, want \"older\"", name, data, err)
		}
		if c.older < c.newest { // the next one takes over
			id := mustSave(t, snaps, c.newest+5, 2, "next")
			if got := ids(t, snaps); got[0] != id || len(got) != 1 {
				t.Errorf("%s: got %v, want only %v", name, got, id)
			}
		}
		told.none(t)
	}
}

// If the older snapshot is damaged too, the store fails.
func TestTwoDamagedSnapshotsFailStore(t *testing.T) {
	s, told := logged(t, 1, 30, 2)
	files := NewMemory(quiet)
	older, newest := mustSave(t, files, 10, 2, "older"), mustSave(t, files, 20, 2, "newest")
	snaps := guarded(t, s, files)
	for _, id := range []string{newest, older} {
		told.none(t)
		files.folder.(*memory).files[id][0] ^= 1
		if _, _, err := snaps.Open(id); !is[*CorruptError](err) {
			t.Error(err)
		}
	}
	if !is[*CorruptError](told.only(t)) {
		t.Errorf("got %v, want a CorruptError", told.errs)
	}
}

// A log that continues no snapshot, and a term that is too old, are detected at
// open.
func TestSnapshotAndLogDisagree(t *testing.T) {
	files := NewMemory(quiet)
	for name, c := range map[string]struct {
		first, last, term uint64
		snapshot          uint64
		fine              bool
	}{
		"empty":                {1, 0, 9, 0, true},
		"all of the log":       {1, 5, 9, 0, true},
		"snapshot alone":       {1, 0, 9, 20, true},
		"log right after it":   {21, 30, 9, 20, true},
		"log around":           {15, 30, 9, 20, true},
		"log before":           {1, 10, 9, 20, true},
		"a gap":                {22, 30, 9, 20, false},
		"no snapshot":          {2, 30, 9, 0, false},
		"no term":              {1, 0, 0, 20, false},
		"a term that is older": {1, 0, 1, 20, false},
	} {
		s, _ := opened(t, newDisk())
		if err := s.SetUint64(keyTerm, c.term); err != nil {
			t.Fatal(err)
		}
		for i := c.first; i <= c.last; i++ {
			if err := s.StoreLog(entry(i, 2, "")); err != nil {
				t.Fatal(err)
			}
		}
		files = NewMemory(quiet)
		if c.snapshot > 0 {
			mustSave(t, files, c.snapshot, 2, "")
		}
		if _, err := s.GuardSnapshots(files); (err == nil) != c.fine || err != nil && !is[*CorruptError](err) {
			t.Errorf("%s: got %v, want success (%v) or else a CorruptError", name, err, c.fine)
		}
	}
	s, told := opened(t, newDisk())
	if _, err := s.GuardSnapshots(&brokenSnapshots{Files: files, at: "List"}); !errors.Is(err, errDisk) {
		t.Error(err)
	}
	told.none(t)
}

// A bootstrap that a crash has interrupted leaves a fresh store (P19). A vote,
// an entry, a snapshot or a later term counts as state.
func TestInterruptedBootstrapLeavesFreshStore(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(s *Store) error
		none bool
	}{
		"term 1":     {func(s *Store) error { return nil }, true},
		"a vote":     {func(s *Store) error { return vote(s, 1, "a") }, false},
		"an entry":   {func(s *Store) error { return s.StoreLog(entry(1, 1, "")) }, false},
		"a snapshot": {nil, false},
		"term 2":     {func(s *Store) error { return s.SetUint64(keyTerm, 2) }, false},
	} {
		d, files := newDisk(), NewMemory(quiet)
		s, _ := opened(t, d)
		if err := s.SetUint64(keyTerm, 1); err != nil {
			t.Fatal(err)
		}
		if c.do == nil {
			mustSave(t, files, 1, 1, "")
		} else if err := c.do(s); err != nil {
			t.Fatal(err)
		}
		s, _ = opened(t, d)
		snaps := guarded(t, s, files)
		if has, err := raft.HasExistingState(s, s, snaps); has == c.none || err != nil {
			t.Errorf("%s: got %v, %v, want %v", name, has, err, !c.none)
		}
		if err := s.SetUint64(keyTerm, 3); err != nil {
			t.Fatal(err)
		}
		if term, err := s.GetUint64(keyTerm); term != 3 || err != nil {
			t.Errorf("%s: term %d, %v; want 3", name, term, err)
		}
	}
}

// brokenSnapshots fails in one of its calls.
type brokenSnapshots struct {
	*Files
	at   string
	hang chan struct{}
	late bool // the call that hung completes after all
}

func (b *brokenSnapshots) check(op string) error {
	if b.at != op {
		return nil
	}
	if b.hang != nil {
		<-b.hang
	}
	if b.late {
		return nil
	}
	return errDisk
}

func (b *brokenSnapshots) List() ([]*raft.SnapshotMeta, error) {
	if err := b.check("List"); err != nil {
		return nil, err
	}
	return b.Files.List()
}

func (b *brokenSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if err := b.check("Open"); err != nil {
		return nil, nil, err
	}
	return b.Files.Open(id)
}

func (b *brokenSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := b.check("Create"); err != nil {
		return nil, err
	}
	k, err := b.Files.Create(v, index, term, c, ci, t)
	return &brokenSink{k, b}, err
}

type brokenSink struct {
	raft.SnapshotSink
	store *brokenSnapshots
}

func (k *brokenSink) Write(p []byte) (int, error) {
	if err := k.store.check("Write"); err != nil {
		return 0, err
	}
	return k.SnapshotSink.Write(p)
}

func (k *brokenSink) Close() error {
	if err := k.store.check("Close"); err != nil {
		return err
	}
	return k.SnapshotSink.Close()
}

func (k *brokenSink) Cancel() error {
	if err := k.store.check("Cancel"); err != nil {
		return err
	}
	return k.SnapshotSink.Cancel()
}

// An error of the underlying store stops the member, and is also returned to
// the caller that asked for the snapshot. A call that hangs is an error if
// raft's main goroutine waits for it.
func TestSnapshotStoreFails(t *testing.T) {
	for _, op := range []string{"Create", "Write", "Close", "Cancel", "List", "Open"} {
		for _, hangs := range []bool{false, true} {
			if hangs && (op == "List" || op == "Open") {
				continue // reading a large one may be slow
			}
			synctest.Test(t, func(t *testing.T) {
				s, told := logged(t, 1, 9, 2)
				broken := &brokenSnapshots{Files: NewMemory(quiet)}
				id := mustSave(t, broken, 3, 2, "older")
				snaps := guarded(t, s, broken)
				broken.at = op
				if hangs {
					broken.hang = make(chan struct{})
					defer close(broken.hang)
				}
				began := time.Now()
				err, ended := ends(func() error {
					_, listErr := snaps.List()
					_, _, openErr := snaps.Open(id)
					k, err := snaps.Create(1, 5, 2, configuration, 1, nil)
					if err != nil {
						return errors.Join(listErr, openErr, err)
					}
					_, writeErr := k.Write([]byte("data"))
					if op == "Cancel" {
						return k.Cancel()
					}
					return errors.Join(listErr, openErr, writeErr, k.Close())
				})
				cause := told.only(t)
				if ended || err == nil || hangs != is[*StallError](cause) || !hangs && !errors.Is(cause, errDisk) {
					t.Errorf("%s: ended %v, %v; Fail got %v; want an error, and a StallError for Fail if it hangs, or else errDisk", op, ended, err, cause)
				}
				if took := time.Since(began); took > DefaultTimeout+time.Second {
					t.Errorf("%s: it took %v, want at most %v", op, took, DefaultTimeout+time.Second)
				}
				if _, ended := ends(func() error { return s.StoreLog(entry(10, 2, "")) }); !ended {
					t.Errorf("%s: the log still takes writes", op)
				}
			})
		}
	}
}

// A writer may reuse its buffer, although a call that has timed out still reads
// it.
func TestSnapshotWriteCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := logged(t, 1, 9, 2)
		broken := &brokenSnapshots{Files: NewMemory(quiet), at: "Write", hang: make(chan struct{}), late: true}
		k, err := guarded(t, s, broken).Create(1, 5, 2, configuration, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		p := []byte("data")
		if n, err := k.Write(p); n != 0 || !is[*StallError](err) || !strings.Contains(fmt.Sprint(err), "writing a snapshot") {
			t.Errorf("got %v, %v, want 0 and a StallError of writing a snapshot", n, err)
		}
		clear(p) // the race detector would see it
		close(broken.hang)
	})
}

// retainingWriter keeps the slices that it is given, as a user's sink may. If
// hang is not nil, each write after the first blocks until hang is closed.
type retainingWriter struct {
	writer
	blocks [][]byte
	hang   chan struct{}
}

func (w *retainingWriter) Write(p []byte) (int, error) {
	w.blocks = append(w.blocks, p)
	if w.hang != nil && len(w.blocks) > 1 {
		<-w.hang
	}
	return len(p), nil
}

// usersSink is a sink that is not zk's own, although it writes to one.
type usersSink struct{ raft.SnapshotSink }

// Only zk's own sinks share one buffer among their writes. A user's sink may
// retain each block, and a write that has timed out still reads its block.
func TestSnapshotWritesShareABufferOnlyIfThatIsSafe(t *testing.T) {
	for name, tc := range map[string]struct {
		users, hangs bool
		want         string // what the slices that the sink got hold in the end
	}{
		"zk's sink":          {want: "cc cc cc"},
		"a user's sink":      {users: true, want: "aa bb cc"},
		"a write that hangs": {hangs: true, want: "bb bb"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _ := logged(t, 1, 9, 2)
				k, err := guarded(t, s, NewMemory(quiet)).Create(1, 5, 2, configuration, 1, nil)
				if err != nil {
					t.Fatal(err)
				}
				guard, w := k.(*guardedSink), new(retainingWriter)
				guard.under.(*sink).w = w
				if tc.users {
					guard.under = usersSink{guard.under}
				}
				if tc.hangs {
					w.hang = make(chan struct{})
					defer close(w.hang)
				}
				for i, block := range []string{"aa", "bb", "cc"} {
					if _, err := k.Write([]byte(block)); (err != nil) != (tc.hangs && i > 0) {
						t.Fatalf("writing %s: %v", block, err)
					}
				}
				synctest.Wait()
				if got := string(bytes.Join(w.blocks, []byte(" "))); got != tc.want {
					t.Errorf("the sink's blocks are %q, want %q", got, tc.want)
				}
			})
		})
	}
}

// Prune and Trim leave the newest snapshot and the end of the log, and Usage
// follows them.
func TestPruneAndTrim(t *testing.T) {
	s, _ := logged(t, 1, 10, 1)
	files, err := openFiles(tight{newPlatter(1 << 30), 5000}, quiet)
	if err != nil {
		t.Fatal(err)
	}
	store := guarded(t, s, files)
	for _, index := range []uint64{4, 8} {
		k, err := store.Create(1, index, 1, raft.Configuration{}, 1, nil)
		if err == nil {
			_, err = k.Write(make([]byte, 100*index))
		}
		if u, _ := s.Usage(); err != nil || u.Partial != int64(100*index) || k.Close() != nil || k.Close() != nil {
			t.Fatalf("got %+v, %v, want %v partial bytes, and a sink that closes twice", u, err, 100*index)
		}
	}
	if u, ok := s.Usage(); !ok || u != (Usage{Free: 5000, Log: s.LogBytes(), Newest: 800, Older: 400}) {
		t.Errorf("got %+v, %v, want 5000 bytes free, and snapshots of 800 and 400", u, ok)
	}
	if err := errors.Join(s.Prune(), s.Trim(s.AppendedAt(8)-s.AppendedAt(6))); err != nil {
		t.Fatal(err)
	}
	metas, _ := files.List()
	first, _ := s.FirstIndex()
	if u, _ := s.Usage(); len(metas) != 1 || metas[0].Index != 8 || first != 7 || u.Newest != 800 || u.Older != 0 {
		t.Errorf("%d snapshots, the log begins at %d: %+v; want one of 800 bytes at index 8, and the log from 7", len(metas), first, u)
	}
}

// A crash between the installation of a snapshot and the deletion of the log
// leaves entries that may never have been committed. They are gone at the next
// start, and the member campaigns with the snapshot's last index (P19).
func TestLogEndsBeforeSnapshot(t *testing.T) {
	for _, c := range []struct{ copies, damaged int }{{1, 0}, {1, 1}, {2, 1}} {
		s, _ := logged(t, 1, 10, 2)
		files, id := NewMemory(quiet), ""
		for range c.copies {
			id = mustSave(t, files, 20, 3, "state")
		}
		files.folder.(*memory).files[id][0] ^= byte(c.damaged)
		_, err := s.GuardSnapshots(files)
		index, term := s.Last()
		if c.damaged == c.copies {
			if !is[*CorruptError](err) || index != 10 {
				t.Errorf("with a damaged snapshot the log ends at %d: %v, want 10 and a CorruptError", index, err)
			}
		} else if err != nil || index != 20 || term != 3 || s.GetLog(10, new(raft.Log)) != raft.ErrLogNotFound {
			t.Errorf("%+v: the log ends at %d of term %d: %v; want 20 of term 3, without entry 10", c, index, term, err)
		}
	}
}
