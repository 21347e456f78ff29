// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testsize"
)

var configuration = raft.Configuration{Servers: []raft.Server{
	{Suffrage: raft.Voter, ID: "a", Address: "a"}, {Suffrage: raft.Nonvoter, ID: "b", Address: "b"},
}}

// save writes one snapshot, in pieces.
func save(s raft.SnapshotStore, index, term uint64, data string) (id string, err error) {
	k, err := s.Create(1, index, term, configuration, index-1, nil)
	if err != nil {
		return "", err
	}
	for piece := range slices.Chunk([]byte(data), 10) {
		if _, err := k.Write(piece); err != nil {
			return "", errors.Join(err, k.Cancel())
		}
	}
	return k.ID(), k.Close()
}

func loadSnapshot(s raft.SnapshotStore, id string) (*raft.SnapshotMeta, string, error) {
	m, r, err := s.Open(id)
	if err != nil {
		return nil, "", err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	return m, string(b), err
}

func ids(t *testing.T, s raft.SnapshotStore) (list []string) {
	t.Helper()
	metas, err := s.List()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range metas {
		list = append(list, m.ID)
	}
	return list
}

func mustSave(t *testing.T, s raft.SnapshotStore, index, term uint64, data string) string {
	t.Helper()
	id, err := save(s, index, term, data)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

var quiet = slog.New(slog.DiscardHandler)

// Snapshots are read back as they were written, and listed newest first. The
// two newest are kept, in memory and on disk across restarts.
func TestFilesKeepTwoNewestSnapshots(t *testing.T) {
	testsize.SkipByDefault(t, "it writes large files")
	dir := filepath.Join(t.TempDir(), "snapshots")
	disk, err := OpenFiles(dir, quiet)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Files{NewMemory(quiet), disk} {
		if got := ids(t, s); got != nil {
			t.Fatalf("got %v, want no snapshot", got)
		}
		long := strings.Repeat("0123456789", syncEvery/10+2)
		var want []string
		for i, data := range []string{"", "second", long, "fourth"} {
			want = append([]string{mustSave(t, s, 10+uint64(i/2), 3, data)}, want[:min(1, len(want))]...)
			if got := ids(t, s); !slices.Equal(got, want) {
				t.Fatalf("%v, want %v", got, want)
			}
			m, got, err := loadSnapshot(s, want[0])
			wantMeta := &raft.SnapshotMeta{
				Version: 1, ID: want[0], Index: 10 + uint64(i/2), Term: 3, Configuration: configuration, ConfigurationIndex: 9 + uint64(i/2), Size: int64(len(data)),
			}
			if got != data || !reflect.DeepEqual(m, wantMeta) || err != nil {
				t.Fatalf("%d bytes, %+v, %v; want %d, %+v", len(got), m, err, len(data), wantMeta)
			}
			if list, _ := s.List(); !reflect.DeepEqual(list[0], wantMeta) {
				t.Fatalf("listed as %+v, want %+v", list[0], wantMeta)
			}
			if s == disk {
				if disk, err = OpenFiles(dir, quiet); err != nil {
					t.Fatal(err)
				}
				s = disk
			}
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != keepSnapshots {
		t.Errorf("got %v, %v, want %v files", entries, err, keepSnapshots)
	}
	for _, e := range entries {
		if info, err := e.Info(); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
			t.Errorf("got %v, %v, want mode 0600", info.Mode(), err)
		}
	}
}

// An incomplete snapshot is not listed, leaves nothing behind, and takes no
// writes once it has ended.
func TestUnfinishedSnapshotLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	s, err := OpenFiles(dir, quiet)
	if err != nil {
		t.Fatal(err)
	}
	k, err := s.Create(1, 5, 1, configuration, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.Write([]byte("data")); err != nil {
		t.Fatal(err)
	}
	if got := ids(t, s); got != nil {
		t.Errorf("got %v, want no snapshot", got)
	}
	if _, _, err := s.Open(k.ID()); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	for range 2 {
		if err := k.Cancel(); err != nil {
			t.Error(err)
		}
	}
	if _, err := k.Write([]byte("more")); !errors.Is(err, fs.ErrClosed) {
		t.Error(err)
	}
	left, err := s.Create(1, 6, 1, configuration, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer left.Cancel()
	for _, name := range []string{"notes.txt", "1-2.snapshot", "1-2-x.snapshot", "01-2-3.snapshot", "1-2-3.snapshot.bak"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if runtime.GOOS == "windows" {
		return // the file is open, unlike after a crash
	}
	s, err = OpenFiles(dir, quiet) // a crash has left it
	if err != nil || ids(t, s) != nil {
		t.Error(err)
	}
	names, _ := (&directory{dir: dir}).list()
	if len(names) != 5 { // ours are gone, the others stay
		t.Errorf("got %v, want the 5 files that are not ours", names)
	}
	if id := mustSave(t, s, 6, 1, ""); id == left.ID() {
		t.Errorf("%s is used twice", id)
	}
	for _, id := range []string{"", "notes.txt", "../x", "1-2-3", "1-2-3.snapshot.tmp", "18446744073709551616-1-1.snapshot"} {
		if _, _, err := s.Open(id); err == nil {
			t.Errorf("%q was opened", id)
		}
	}
}

// Every byte of a file is checked, and so is its length. A damaged snapshot
// stays in the list, and cannot be opened (P19).
func TestDamagedSnapshotCannotBeOpened(t *testing.T) {
	s := NewMemory(quiet)
	files := s.folder.(*memory).files
	mustSave(t, s, 9, 2, "an older one")
	id := mustSave(t, s, 10, 2, "what the state machine wrote")
	good := files[id]
	check := func(what string, b []byte) {
		t.Helper()
		files[id] = b
		if list, err := s.List(); err != nil || len(list) != 2 || list[0].ID != id || list[0].Index != 10 || list[0].Term != 2 {
			t.Errorf("%s: listed %v, %v; want two, the first %s at index 10 of term 2", what, list, err, id)
		}
		if _, _, err := s.Open(id); !is[*CorruptError](err) || !strings.Contains(err.Error(), id) {
			t.Errorf("%s: open: %v, want a CorruptError that names %s", what, err, id)
		}
	}
	for bit := range 8 * len(good) {
		b := bytes.Clone(good)
		b[bit/8] ^= 1 << (bit % 8)
		check(fmt.Sprint("bit ", bit), b)
	}
	for n := range good {
		check(fmt.Sprint("cut to ", n), good[:n])
		check(fmt.Sprint("without the first ", n+1), good[n+1:])
	}
	check("a byte more", append(bytes.Clone(good), 0))
	check("all zero", make([]byte, len(good)))
	older := ids(t, s)[1]
	check("the other one", files[older])
	files[id] = good
	if _, data, err := loadSnapshot(s, id); data != "what the state machine wrote" || err != nil {
		t.Error(err)
	}
}

// The stored form never changes without a new last byte of tailMagic.
func TestSnapshotFormatIsStable(t *testing.T) {
	s := NewMemory(quiet)
	id := mustSave(t, s, 300, 2, "data")
	if id != "2-300-1.snapshot" {
		t.Errorf("got %v, want 2-300-1.snapshot", id)
	}
	const want = "64617461" + // data
		"02" + "ac02" + "02" + "ab02" + // version 1, index 300, term 2, index of the configuration
		"3e81a7536572766572739283a741646472657373a161a24944a161a853756666726167650083a741646472657373a162a24944a162a85375666672616765" + "01" +
		"08" + // bytes of data, 4
		"00000046" + "dd180c5a" + "3b874c5a" + "7a6b736e61700001"
	if got := hex.EncodeToString(s.folder.(*memory).files[id]); got != want {
		t.Errorf("it is\n%s\nwant %v", got, want)
	}
}

// A crash at any step leaves the newest completed snapshot, or the one in
// progress if that is complete, and nothing damaged. Every failed step is
// reported.
func TestSnapshotCrashAtEveryStep(t *testing.T) {
	total := 1 << 30
	for failAt := 0; failAt <= total; failAt++ {
		disk := newPlatter(failAt)
		done := []string{}
		var err error
		s, err := openFiles(disk, quiet)
		for i := uint64(1); err == nil && i < 5; i++ {
			var id string
			if id, err = save(s, 10*i, 1, fmt.Sprint("snapshot number ", i)); err == nil {
				done = append(done, id)
			}
		}
		if err == nil {
			total = len(disk.ops) // all steps are covered
		}
		lastOp := disk.ops[min(failAt, len(disk.ops)-1)]
		for found := range disk.crashed {
			s, err := openFiles(found, quiet)
			if err != nil {
				t.Fatal(err)
			}
			list := ids(t, s)
			if len(done) > 0 && (len(list) == 0 || list[0] != done[len(done)-1] && !newer(list[0], done[len(done)-1])) {
				t.Errorf("step %d, %s: found %v after %v; want the last of those or a newer one first", failAt, lastOp, list, done)
			}
			for _, id := range list {
				n, _ := parseSnapName(id)
				if _, data, err := loadSnapshot(s, id); data != fmt.Sprint("snapshot number ", n.index/10) || err != nil {
					t.Errorf("step %d, %s: %s: %q, %v; want \"snapshot number %d\"", failAt, lastOp, id, data, err, n.index/10)
				}
			}
			for name := range found.files() {
				if strings.HasSuffix(name, tmpSuffix) {
					t.Errorf("step %d, %s: %s is left", failAt, lastOp, name)
				}
			}
		}
	}
	if total < 30 {
		t.Errorf("only %d steps, want at least 30", total)
	}
}

func newer(a, b string) bool {
	x, _ := parseSnapName(a)
	y, _ := parseSnapName(b)
	return x.index > y.index
}

// An old snapshot that cannot be removed, as on Windows while it is read, is
// removed next time.
func TestSnapshotInUseIsRemovedLater(t *testing.T) {
	stuck := &stuckFolder{memory: &memory{files: map[string][]byte{}}}
	s, err := openFiles(stuck, quiet)
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(4) {
		mustSave(t, s, i+1, 1, "")
	}
	if got := ids(t, s); len(stuck.files) != 4 || len(got) != 2 || got[0] != "1-4-4.snapshot" {
		t.Errorf("%d files, listed %v; want 4, and two listed with 1-4-4.snapshot first", len(stuck.files), got)
	}
	stuck.free = true
	mustSave(t, s, 5, 1, "")
	if len(stuck.files) != 2 {
		t.Errorf("%d files, want 2", len(stuck.files))
	}
}

type stuckFolder struct {
	*memory
	free bool
}

func (f *stuckFolder) remove(name string) error {
	if !f.free {
		return errDisk
	}
	return f.memory.remove(name)
}

func FuzzSnapshot(f *testing.F) {
	s := NewMemory(quiet)
	for _, data := range []string{"", "data"} {
		id, err := save(s, 300, 2, data)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(s.folder.(*memory).files[id])
	}
	for _, meta := range [][]byte{nil, {1, 1, 1, 1, 0, 0}, appendMeta(nil, &raft.SnapshotMeta{Size: -1}), {1, 1, 1, 1, 4, 0x81, 0xa7, 0xff, 0xff, 0}} {
		f.Add(appendTail(bytes.Clone(meta), 0, meta))
	}
	f.Add([]byte(tailMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readWhole(bytes.NewReader(b), int64(len(b)))
		if err == nil && (m.Size < 0 || m.Size > int64(len(b)-tailSize)) {
			t.Errorf("%d bytes of data in %d, want 0 to %d", m.Size, len(b), len(b)-tailSize)
		}
		// The same bytes as metadata, so that no checksum hides it from the
		// fuzzer.
		if m, err := readMeta(b); err == nil {
			if _, err := readMeta(appendMeta(nil, &m)); err != nil {
				t.Errorf("%+v does not survive: %v", m, err)
			}
		}
	})
}

// A directory reports its free space, and a store in memory does not.
func TestFreeSpaceIsKnownOnlyOnDisk(t *testing.T) {
	s, err := OpenFiles(t.TempDir(), quiet)
	if err != nil {
		t.Fatal(err)
	}
	want := runtime.GOOS == "linux" || runtime.GOOS == "darwin" || runtime.GOOS == "windows"
	if free, known := s.Free(); known != want || known && free <= 0 {
		t.Errorf("%d bytes are free, known: %v; want known: %v, and some if so", free, known, want)
	}
	if _, known := NewMemory(quiet).Free(); known {
		t.Error("storage in memory reports a volume, want none")
	}
}

// Earlier releases deleted the log after a snapshot whose name was not durable.
// So a snapshot that has its temporary name again still counts (P1).
func TestSnapshotWithTemporaryNameIsAdopted(t *testing.T) {
	s := NewMemory(quiet)
	id := mustSave(t, s, 10, 2, "the only copy")
	if err := s.folder.rename(id, id+tmpSuffix); err != nil {
		t.Fatal(err)
	}
	s, err := openFiles(s.folder, quiet)
	if err != nil {
		t.Fatal(err)
	}
	if _, data, err := loadSnapshot(s, id); data != "the only copy" || err != nil {
		t.Errorf("got %q, %v, want \"the only copy\"", data, err)
	}
}

// A snapshot that could be written can be read, however large its configuration is.
func TestSnapshotWithHugeConfigurationOpens(t *testing.T) {
	testsize.SkipByDefault(t, "it writes a large file")
	s := NewMemory(quiet)
	huge := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(strings.Repeat("x", 17<<20))}}}
	k, err := s.Create(1, 5, 1, huge, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Close(); err != nil {
		t.Fatal(err)
	}
	if m, _, err := loadSnapshot(s, k.ID()); err != nil || !reflect.DeepEqual(m.Configuration, huge) {
		t.Error(err)
	}
}
