// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk/internal/test/testsize"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"
)

func openBolt(path string, page int) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{ // fsync is not what is tested
		Path: path, BoltOptions: &bbolt.Options{NoFreelistSync: true, PageSize: page, NoSync: true}, NoSync: true,
	})
}

// check is CheckBolt without a callback.
func check(r io.ReaderAt, size int) error {
	return CheckBolt(r, int64(size), func(string, []byte, []byte) error { return nil })
}

// listFree stores the list of free pages, as any tool does that opens the file
// for writing.
func listFree(path string) error {
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		return err
	}
	return db.Close()
}

// boltFileOf makes a file of raft-boltdb.
func boltFileOf(tb testing.TB, page int, fill func(s *Store), then ...func(path string) error) []byte {
	tb.Helper()
	path := filepath.Join(tb.TempDir(), "raft.db")
	b, err := openBolt(path, page)
	if err != nil {
		tb.Fatal(err)
	}
	s, err := Open(Config{Log: b, Stable: b, Release: b.Close})
	if err != nil {
		tb.Fatal(err)
	}
	fill(s)
	if err := s.Close(); err != nil {
		tb.Fatal(err)
	}
	for _, f := range then {
		if err := f(path); err != nil {
			tb.Fatal(err)
		}
	}
	file, err := os.ReadFile(path)
	if err != nil {
		tb.Fatal(err)
	}
	return bytes.Clone(file[:min(len(file), 64*page)])
}

// fillStore fills a store, with values from a few bytes to several pages.
func fillStore(s *Store) {
	s.Boot("a")
	s.SetUint64(keyTerm, 1)
	for i := uint64(1); i < 25; i++ {
		s.StoreLog(&raft.Log{Index: i, Term: 1, Data: bytes.Repeat([]byte{byte(i)}, int(i*i*2)), Extensions: []byte("stamp")})
	}
	s.SetUint64(keyTerm, 2)
	vote(s, 2, "b")
	s.DeleteRange(1, 7)
	s.StoreLog(entry(25, 2, "last"))
}

// foundIn returns the contents of a store on a file, or why it cannot be
// opened.
func foundIn(t *testing.T, file []byte, page int) (c contents, err error) {
	t.Helper()
	if err := check(bytes.NewReader(file), len(file)); err != nil {
		return c, err
	}
	path := filepath.Join(t.TempDir(), "raft.db")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	_, log, err := CopyBolt(filepath.Split(path))
	if err != nil {
		return c, err
	}
	b, err := openBolt(path, page)
	if err != nil {
		return c, err
	}
	defer b.Close()
	s, err := Open(Config{Log: log, Stable: b, CacheBytes: -1})
	if err != nil {
		return c, err
	}
	if _, err := s.Boot(""); err != nil {
		return c, err
	}
	return contentsOf(t, s), nil
}

// A flipped bit anywhere in the file is detected, unless that place is unused
// (P19, P22). No vote or acknowledged entry is lost, and bbolt never sees what
// would make it panic.
func TestBoltBitFlipsAreDetected(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a file for each flipped bit")
	everyBit(t, boltFileOf(t, 1024, fillStore))
	everyBit(t, boltFileOf(t, 1024, fillStore, listFree))
}

func everyBit(t *testing.T, file []byte) {
	t.Helper()
	const page = 1024
	want, err := foundIn(t, file, page)
	if err != nil || len(want.Logs) != 18 || want.VoteTerm != 2 {
		t.Fatalf("got %v, %v, want 18 entries and a vote in term 2", want, err)
	}
	step := testsize.Pick(59, 11)
	unused, found := 0, 0
	for bit := 0; bit < 8*len(file); bit += step {
		file[bit/8] ^= 1 << (bit % 8)
		err := check(bytes.NewReader(file), len(file))
		file[bit/8] ^= 1 << (bit % 8)
		if err != nil {
			found++
			if !is[*CorruptError](err) {
				t.Fatalf("bit %d of byte %d: %v, want a CorruptError", bit%8, bit/8, err)
			}
			continue
		}
		if bit/step%12 != 0 {
			continue // opening is slow
		}
		damaged := bytes.Clone(file)
		damaged[bit/8] ^= 1 << (bit % 8)
		c, err := foundIn(t, damaged, page)
		switch {
		case is[*CorruptError](err):
			found++
		case err != nil:
			t.Fatalf("bit %d of byte %d: %v", bit%8, bit/8, err)
		case !reflect.DeepEqual(c, want):
			t.Fatalf("bit %d of byte %d: found %v, want %v", bit%8, bit/8, c, want)
		default:
			unused++
		}
	}
	t.Logf("%d bits found, %d not used, of %d bytes", found, unused, len(file))
	if found < 1000/step {
		t.Errorf("%d flipped bits were noticed, want at least %d", found, 1000/step)
	}
}

// Several structural faults at once do not get past the check, to where bbolt
// would panic or hang.
func TestBoltStructuralDamageIsDetected(t *testing.T) {
	const page = 1024
	good := boltFileOf(t, page, fillStore)
	used := len(bytes.TrimRight(good, "\x00"))
	rapid.Check(t, func(rt *rapid.T) {
		file := bytes.Clone(good)
		for range rapid.IntRange(1, 4).Draw(rt, "faults") {
			at := 4 * rapid.IntRange(2*page/4, used/4-1).Draw(rt, "word")
			if rapid.Bool().Draw(rt, "in a header") {
				at = at/page*page + 4*rapid.IntRange(0, 15).Draw(rt, "of a page")
			}
			switch b := file[at : at+4]; rapid.IntRange(0, 2).Draw(rt, "kind") {
			case 0:
				native.PutUint32(b, uint32(rapid.IntRange(0, 70).Draw(rt, "value")))
			case 1:
				b[rapid.IntRange(0, 3).Draw(rt, "byte")] ^= 1 << rapid.IntRange(0, 7).Draw(rt, "bit")
			case 2: // as a misdirected write does
				from := rapid.IntRange(2, used/page-1).Draw(rt, "page")
				copy(file[at/page*page:], file[from*page:][:page])
				native.PutUint64(file[at/page*page:], uint64(at/page))
			}
		}
		foundIn(t, file, page)
	})
}

// A truncated or foreign file is rejected. A healthy one passes, whatever its
// age and page size.
func TestCheckBoltRejectsOnlyBadFiles(t *testing.T) {
	for _, page := range []int{1024, 4096, 16384} {
		file := boltFileOf(t, page, fillStore)
		if err := check(bytes.NewReader(file), len(file)); err != nil {
			t.Fatal(err)
		}
		used := file
		for bytes.HasSuffix(used, make([]byte, page)) {
			used = used[:len(used)-page]
		}
		for n := 0; n < len(used)-page; n += page / 8 {
			if err := check(bytes.NewReader(file[:n]), n); !is[*CorruptError](err) {
				t.Errorf("%d of %d bytes: %v, want a CorruptError", n, len(used), err)
			}
			if err := check(broken{bytes.NewReader(file), int64(n)}, len(file)); err != nil && !errors.Is(err, errDisk) {
				t.Errorf("byte %d cannot be read: %v, want errDisk or no error", n, err)
			}
		}
	}
	for name, file := range map[string][]byte{"empty": nil, "zero": make([]byte, 1<<16), "text": bytes.Repeat([]byte("text"), 1<<14)} {
		if err := check(bytes.NewReader(file), len(file)); !is[*CorruptError](err) {
			t.Errorf("%s: got %v, want a CorruptError", name, err)
		}
	}
}

// broken cannot be read at one byte.
type broken struct {
	*bytes.Reader
	at int64
}

func (b broken) ReadAt(p []byte, off int64) (int, error) {
	if off <= b.at && b.at < off+int64(len(p)) {
		return 0, errDisk
	}
	return b.Reader.ReadAt(p, off)
}

// Whatever file bbolt makes of a long series of operations, the check accepts
// it.
func TestCheckBoltIsNotTooStrict(t *testing.T) {
	testsize.SkipByDefault(t, "it writes many files")
	dir := t.TempDir()
	files := 0
	rapid.Check(t, func(t *rapid.T) {
		files++
		path := filepath.Join(dir, fmt.Sprint(files))
		defer os.Remove(path)
		page := rapid.SampledFrom([]int{1024, 4096}).Draw(t, "page")
		b, err := openBolt(path, page)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { b.Close() }()
		whole := func(t *rapid.T) {
			f, err := os.Open(path)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			info, err := f.Stat()
			if err != nil {
				t.Fatal(err)
			}
			if err := check(f, int(info.Size())); err != nil {
				t.Fatal(err)
			}
		}
		first, last := uint64(1), uint64(0)
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) {
				var logs []*raft.Log
				size := rapid.SampledFrom([]int{0, 10, 300, 5000}).Draw(t, "size")
				for range rapid.IntRange(1, 40).Draw(t, "n") {
					last++
					logs = append(logs, &raft.Log{Index: last, Data: make([]byte, size)})
				}
				if err := b.StoreLogs(logs); err != nil {
					t.Fatal(err)
				}
			},
			"compact": func(t *rapid.T) {
				to := rapid.Uint64Range(first-1, last).Draw(t, "to")
				if err := b.DeleteRange(first, to); err != nil {
					t.Fatal(err)
				}
				first = to + 1
			},
			"truncate": func(t *rapid.T) {
				from := rapid.Uint64Range(first, last+1).Draw(t, "from")
				if err := b.DeleteRange(from, last); err != nil {
					t.Fatal(err)
				}
				last = from - 1
			},
			"set": func(t *rapid.T) {
				key := rapid.SampledFrom([][]byte{keyTerm, keyVote, keyIdentity}).Draw(t, "key")
				if err := b.Set(key, make([]byte, rapid.IntRange(0, 400).Draw(t, "size"))); err != nil {
					t.Fatal(err)
				}
			},
			"open again": func(t *rapid.T) {
				if err := b.Close(); err != nil {
					t.Fatal(err)
				}
				if rapid.Bool().Draw(t, "with a tool") { // which stores the list of free pages
					if err := listFree(path); err != nil {
						t.Fatal(err)
					}
					whole(t)
				}
				if b, err = openBolt(path, page); err != nil {
					t.Fatal(err)
				}
			},
			"": whole,
		})
	})
}

// FuzzBolt looks for a file that passes the check and makes bbolt fail in any other way than by an error.
func FuzzBolt(f *testing.F) {
	file := boltFileOf(f, 1024, fillStore)
	f.Add(file)
	f.Add(boltFileOf(f, 1024, fillStore, listFree))
	f.Add(boltFileOf(f, 1024, func(s *Store) {}))
	f.Add(boltFileOf(f, 1024, func(s *Store) { s.Boot("a") }))
	for _, n := range []int{0, 16, 1024, 5000, len(file) - 1} {
		f.Add(file[:n])
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if len(file) < 1<<20 {
			foundIn(t, file, 1024)
		}
	})
}
