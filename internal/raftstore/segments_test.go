// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testsize"
)

// platter is a folder on a simulated disk. After a crash, each unsynced piece
// of a file may or may not be there.
type platter struct {
	mu      sync.Mutex // guards the fields below, and those of its files
	now     map[string]*platterFile
	durable map[string]*platterFile
	failAt  int
	ops     []string
}

type platterFile struct {
	*platter
	data   []byte // as the process sees it
	synced []byte
}

func newPlatter(failAt int) *platter {
	return &platter{now: map[string]*platterFile{}, durable: map[string]*platterFile{}, failAt: failAt}
}

// op runs an operation, unless the disk has failed by then.
func (p *platter) op(name string, do func()) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ops = append(p.ops, name)
	if len(p.ops) > p.failAt {
		return errDisk
	}
	do()
	return nil
}

func (p *platter) steps() (n int, last string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.ops), p.ops[min(p.failAt, len(p.ops)-1)]
}

func (p *platter) list() (names []string, err error) {
	err = p.op("list", func() { names = slices.Sorted(maps.Keys(p.now)) })
	return names, err
}

func (p *platter) create(name string) (writer, error) {
	f := &platterFile{platter: p}
	return f, p.op("create "+name, func() { p.now[name] = f })
}

func (p *platter) file(op, name string) (f *platterFile, err error) {
	err = p.op(op+" "+name, func() { f = p.now[name] })
	if f == nil && err == nil {
		err = fs.ErrNotExist
	}
	return f, err
}

func (p *platter) open(name string) (reader, int64, error) {
	f, err := p.file("open", name)
	if err != nil {
		return nil, 0, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return f, int64(len(f.data)), nil
}

func (p *platter) edit(name string) (editor, error) {
	f, err := p.file("edit", name)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p *platter) rename(from, to string) error {
	return p.op("rename "+from, func() { p.now[to] = p.now[from]; delete(p.now, from) })
}

func (p *platter) remove(name string) error {
	return p.op("remove "+name, func() { delete(p.now, name) })
}

func (p *platter) sync() error { return p.op("sync", func() { p.durable = maps.Clone(p.now) }) }

func (f *platterFile) ReadAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return bytes.NewReader(f.data).ReadAt(b, at)
}

func (f *platterFile) Write(b []byte) (int, error) {
	return len(b), f.op("write", func() { f.data = append(f.data, b...) })
}

// WriteAt writes half of the data if it fails.
func (f *platterFile) WriteAt(b []byte, at int64) (int, error) {
	err := f.op("write at", func() { copy(f.data[at:], b) })
	if err != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		return copy(f.data[at:], b[:len(b)/2]), err
	}
	return len(b), nil
}

func (f *platterFile) Sync() error {
	return f.op("sync file", func() { f.synced = bytes.Clone(f.data) })
}

func (f *platterFile) Close() error { return f.op("close", func() {}) }

// crashed returns what the next process may find. Unsynced changes may be
// there, be missing, or be there in part.
func (p *platter) crashed(yield func(*platter) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	chance := rand.New(rand.NewPCG(uint64(p.failAt), 1))
	for _, names := range []map[string]*platterFile{p.durable, p.now} {
		for kind := range 5 {
			q := newPlatter(1 << 30)
			for name, f := range names {
				data := bytes.Clone(f.data)
				old := make([]byte, len(data))
				copy(old, f.synced)
				const piece = 8
				for at := 0; at < len(data); at += piece {
					if kind == 0 || kind > 1 && chance.IntN(2) == 0 {
						copy(data[at:min(at+piece, len(data))], old[at:])
					}
				}
				q.now[name] = &platterFile{platter: q, data: data, synced: bytes.Clone(data)}
			}
			q.durable = maps.Clone(q.now)
			if !yield(q) {
				return
			}
		}
	}
}

// put makes a platter of files.
func put(files map[string][]byte) *platter {
	p := newPlatter(1 << 30)
	for name, data := range files {
		p.now[name] = &platterFile{platter: p, data: bytes.Clone(data), synced: bytes.Clone(data)}
	}
	p.durable = maps.Clone(p.now)
	return p
}

func (p *platter) files() map[string][]byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	files := map[string][]byte{}
	for name, f := range p.now {
		files[name] = bytes.Clone(f.data)
	}
	return files
}

const smallSegment = 600

// readAll returns all entries of a log.
func readAll(t *testing.T, g raft.LogStore) (log naive) {
	t.Helper()
	first, err1 := g.FirstIndex()
	last, err2 := g.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		if err := g.GetLog(i, &l); err != nil {
			t.Fatal(err)
		}
		log = append(log, bareEntry(&l))
	}
	var l raft.Log
	if err1, err2 := g.GetLog(last+1, &l), g.GetLog(max(first, 1)-1, &l); err1 != raft.ErrLogNotFound || err2 != raft.ErrLogNotFound {
		t.Fatalf("got %v, %v, want ErrLogNotFound after and before the log", err1, err2)
	}
	return log
}

func same(a, b naive) bool { return len(a) == 0 && len(b) == 0 || reflect.DeepEqual(a, b) }

// change is one operation on a log, and the log's contents afterwards.
type change struct {
	name string
	do   func(g *Segments) error
	log  naive
}

// workload returns all that raft does to a log: appends of all sizes,
// conflicts, compaction, and a restart of the log at another index.
func workload() (changes []change) {
	var log naive
	add := func(first uint64, sizes ...int) {
		var logs []*raft.Log
		for i, size := range sizes {
			l := entry(first+uint64(i), first/10+1, strings.Repeat("x", size))
			logs = append(logs, l)
			log = append(slices.Clone(log), bareEntry(l))
		}
		changes = append(changes, change{fmt.Sprint("append ", first), func(g *Segments) error { return g.StoreLogs(logs) }, log})
	}
	drop := func(from, to uint64) {
		log = log.without(from, to)
		changes = append(changes, change{fmt.Sprint("delete ", from, " to ", to), func(g *Segments) error { return g.DeleteRange(from, to) }, log})
	}
	add(1, 3)
	add(2, 40, 0, 100)
	add(5, 200)
	drop(4, 5)
	add(4, 90, 90)
	add(6, 2000) // more than a segment
	add(7, 300, 10)
	drop(1, 4)
	drop(6, 8)
	add(6, 250)
	add(7, 250)
	add(8, 250)
	drop(5, 7)
	drop(8, 8)
	add(100, 30, 30)
	add(102, 400)
	return changes
}

// A crash at any step leaves the log as it was before the call or after it,
// whatever has reached the disk. The log then keeps working. Every failed step
// is reported (P19).
func TestSegmentsCrashAtEveryStep(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a store for each of many faults")
	t.Run("new files", func(t *testing.T) { crashAtEveryStep(t, 0) })
	t.Run("reused files", func(t *testing.T) { crashAtEveryStep(t, 1<<40) })
}

// isHousekeeping reports whether a step may fail without failing a call: it removes a segment, or prepares the next one.
func isHousekeeping(ops []string, step int) bool {
	op := ops[step]
	if op == "write at" {
		op = ops[step-1]
	}
	return strings.HasSuffix(op, tmpSuffix) || strings.Contains(op, "sync") && op == ops[step] || op == "write" || op == "close" ||
		strings.HasPrefix(op, "remove") || strings.HasPrefix(op, "rename")
}

func crashAtEveryStep(t *testing.T, free uint64) {
	changes := workload()
	for i := uint64(103); free > 0 && i < 109; i++ { // each segment is retired just before the next one is prepared
		l := entry(i, 11, strings.Repeat("x", smallSegment/3))
		log := append(slices.Clone(changes[len(changes)-1].log), bareEntry(l))
		changes = append(changes, change{"append", func(g *Segments) error { return g.StoreLog(l) }, log},
			change{"compact", func(g *Segments) error { return g.DeleteRange(0, i-1) }, log[len(log)-1:]})
	}
	more := true
	states := 0
	for failAt := 0; more; failAt++ {
		disk := newPlatter(failAt)
		before, after := naive(nil), naive(nil)
		g, err := openSegments(tight{disk, free}, smallSegment, true)
		opened := err == nil
		for _, c := range changes {
			if err != nil {
				break
			}
			after = c.log
			if c.do(g) != nil {
				err = errDisk
				break
			}
			before = c.log
		}
		if opened {
			err = errors.Join(err, g.Close())
		}
		steps, step := disk.steps()
		more = steps > failAt
		if more && err == nil && !isHousekeeping(disk.ops, failAt) {
			t.Errorf("step %d, %s: the failure was not reported", failAt, step)
		}
		for found := range disk.crashed {
			states++
			for range 2 { // the second time after a clean close
				g, err := openSegments(found, smallSegment, len(before) == 0)
				if err != nil {
					t.Fatalf("step %d, %s: %v", failAt, step, err)
				}
				log := readAll(t, g)
				if !same(log, before) && !same(log, after) {
					t.Fatalf("step %d, %s: found %v, want %v or %v", failAt, step, log, before, after)
				}
				before, after := log, log
				if err := g.StoreLogs([]*raft.Log{entry(log.last()+1, 99, "next")}); err != nil {
					t.Fatal(err)
				}
				if got := readAll(t, g); len(got) != len(after)+1 || !same(got[:len(before)], before) {
					t.Fatalf("step %d, %s: it continues with %v; want %d entries, beginning with the earlier ones", failAt, step, got, len(after)+1)
				}
				if err := errors.Join(g.DeleteRange(log.last()+1, log.last()+1), g.Close()); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	t.Logf("%d states", states)
	if states < 500 {
		t.Errorf("%d states were checked, want at least 500", states)
	}
}

// usedLog returns the files of a log after a workload. The log was either
// closed, or its process killed.
func usedLog(t *testing.T, closed bool) (map[string][]byte, naive) {
	t.Helper()
	disk := newPlatter(1 << 30)
	g, err := openSegments(disk, smallSegment, true)
	if err != nil {
		t.Fatal(err)
	}
	changes := workload()
	for _, c := range changes {
		if err := c.do(g); err != nil {
			t.Fatal(c.name, err)
		}
	}
	files := disk.files()
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	if closed {
		files = disk.files()
	}
	return files, changes[len(changes)-1].log
}

// A flipped bit is detected unless that place is unused, both after a clean
// close and after a kill. No acknowledged entry is lost (P19, P22).
func TestSegmentBitFlipsAreDetected(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a store for each of many faults")
	for _, closed := range []bool{true, false} {
		files, want := usedLog(t, closed)
		found, unused := 0, 0
		for name, data := range files {
			for bit := range 8 * len(data) {
				data[bit/8] ^= 1 << (bit % 8)
				g, err := openSegments(put(files), smallSegment, false)
				data[bit/8] ^= 1 << (bit % 8)
				if err != nil {
					found++
					if !is[*CorruptError](err) {
						t.Fatalf("%s, bit %d of byte %d: %v; want a CorruptError", name, bit%8, bit/8, err)
					}
					continue
				}
				unused++
				if log := readAll(t, g); !same(log, want) {
					t.Fatalf("%s, bit %d of byte %d: found %v, want %v", name, bit%8, bit/8, log, want)
				}
				g.Close()
			}
		}
		t.Logf("closed %v: %d bits found, %d not used", closed, found, unused)
		if found < 4000 {
			t.Errorf("%d flipped bits were noticed, want at least 4000", found)
		}
	}
}

// Any loss from a closed log is detected: zeroed ranges, a truncated file, a
// missing file, and a file in another's place.
func TestLostPartsOfSegmentsAreDetected(t *testing.T) {
	files, want := usedLog(t, true)
	check := func(what string, damaged map[string][]byte) {
		t.Helper()
		g, err := openSegments(put(damaged), smallSegment, false)
		if err == nil {
			defer g.Close()
			if log := readAll(t, g); !same(log, want) {
				t.Errorf("%s: found %v, want %v", what, log, want)
			}
		} else if !is[*CorruptError](err) {
			t.Errorf("%s: got %v, want a CorruptError", what, err)
		}
	}
	refused := func(what string, damaged map[string][]byte) {
		t.Helper()
		if _, err := openSegments(put(damaged), smallSegment, false); !is[*CorruptError](err) {
			t.Errorf("%s: got %v, want a CorruptError", what, err)
		}
	}
	with := func(name string, data []byte) map[string][]byte {
		other := maps.Clone(files)
		other[name] = data
		if data == nil {
			delete(other, name)
		}
		return other
	}
	names := slices.Sorted(maps.Keys(files))
	if len(names) < 2 {
		t.Fatalf("got %v, want at least 2 files", names)
	}
	for i, name := range names {
		data := files[name]
		for from := 0; from < len(data); from += 16 {
			for _, size := range []int{16, 64, 512} {
				b := bytes.Clone(data)
				clear(b[from:min(from+size, len(b))])
				check(fmt.Sprintf("%s without %d bytes from %d on", name, size, from), with(name, b))
			}
			refused(fmt.Sprintf("%s cut to %d", name, from), with(name, data[:from]))
		}
		refused(name+" with a byte more", with(name, append(bytes.Clone(data), 0)))
		refused("another one as "+name, with(name, files[names[(i+1)%len(names)]]))
		if i > 0 && i+1 < len(names) { // the last one was only preallocated
			refused("no "+name, with(name, nil))
		}
	}
	refused("nothing", nil)
}

// A log of a later version is not reported as damaged.
func TestNewerSegmentsAreNotReportedAsDamage(t *testing.T) {
	disk := newPlatter(1 << 30)
	g, err := openSegments(disk, smallSegment, true)
	if err != nil {
		t.Fatal(err)
	}
	b := append(make([]byte, headSize), bodyDeletion+1, 7)
	if err := g.add(b); !is[*NewerError](err) {
		t.Error(err)
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := openSegments(disk, smallSegment, false); !is[*NewerError](err) {
		t.Error(err)
	}
}

// The stored form never changes.
func TestSegmentFormatIsStable(t *testing.T) {
	disk := newPlatter(1 << 30)
	g, err := openSegments(disk, 200, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(g.StoreLogs([]*raft.Log{{Index: 300, Term: 2, Type: 3, Data: []byte("data"), Extensions: []byte("ext")}}),
		g.StoreLog(&raft.Log{Index: 301}), g.DeleteRange(300, 300), g.DeleteRange(301, 301), g.Close()); err != nil {
		t.Fatal(err)
	}
	b := disk.files()["1.segment"]
	key := bytes.Clone(b[:keySize])
	for at := bytes.Index(b, key); at >= 0; at = bytes.Index(b, key) {
		copy(b[at:], "the key:")
		clear(b[at+keySize+4:][:4]) // the checksum, which depends on it
	}
	the := hex.EncodeToString([]byte("the key:"))
	want := the + "00000089" + "00000000" + // seal
		the + "00000004" + "00000000" + "01" + "01" + "c801" + // opening of segment 1, 200 bytes
		the + "0000000e" + "00000000" + "02" + "ac02" + "02" + "03" + "0464617461" + "03657874" +
		the + "00000007" + "00000000" + "02" + "ad02" + "00" + "00" + "00" + "00" +
		the + "00000005" + "00000000" + "03" + "ac02" + "ac02" +
		the + "0000000b" + "00000000" + "03" + "00" + "ffffffffffffffff7f" + // all entries
		the + "00000000" + "00000000"
	if got := hex.EncodeToString(b[:len(want)/2]); got != want {
		t.Errorf("it is\n%s, want\n%s", got, want)
	}
}

// One append of many entries costs one flush, and so does a deletion. A new
// segment costs a few more, once a megabyte.
func TestAppendCostsOneFlush(t *testing.T) {
	disk := newPlatter(1 << 30)
	g, err := openSegments(disk, 1<<20, true)
	if err != nil {
		t.Fatal(err)
	}
	flushes := func() (n int) {
		disk.mu.Lock()
		defer disk.mu.Unlock()
		for _, op := range disk.ops {
			if strings.HasPrefix(op, "sync") {
				n++
			}
		}
		return n
	}
	before := flushes()
	for i := uint64(1); i < 300; i += 3 {
		if err := g.StoreLogs([]*raft.Log{entry(i, 1, "x"), entry(i+1, 1, "y"), entry(i+2, 1, "z")}); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.DeleteRange(1, 200); err != nil {
		t.Fatal(err)
	}
	if n := flushes() - before; n != 101 {
		t.Errorf("100 appends and a deletion took %d flushes, want 101", n)
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
}

// Segments without entries are removed, so that only those remain that the log
// needs. A file that cannot be removed is reported.
func TestSegmentsAreRemoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	votes := raft.NewInmemStore()
	g, err := OpenSegments(dir, votes)
	if err != nil {
		t.Fatal(err)
	}
	index := uint64(0)
	for range 5 {
		for range 30 {
			index++
			if err := g.StoreLog(entry(index, 1, strings.Repeat("x", 1<<19))); err != nil {
				t.Fatal(err)
			}
		}
		if err := g.DeleteRange(1, index-1); err != nil {
			t.Fatal(err)
		}
		segments, err := filepath.Glob(filepath.Join(dir, "*"+segmentSuffix))
		if err != nil || len(segments) > 3 {
			t.Errorf("%d segments, %v; want at most 3", len(segments), err)
		}
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	if g, err = OpenSegments(dir, votes); err != nil {
		t.Fatal(err)
	}
	if log := readAll(t, g); len(log) != 1 || log.first() != index {
		t.Errorf("%d entries from %d on, want 1 from %d on", len(log), log.first(), index)
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := votes.Set(keyIdentity, []byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenSegments(dir, votes); !is[*CorruptError](err) {
		t.Errorf("a member without its log: %v, want a CorruptError", err)
	}
}

// Raft on segments keeps every acknowledged entry, whichever step of the disk
// fails, and whatever a crash leaves there.
func TestRaftOverFailingSegments(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a store for each of many faults")
	for step, more := 0, true; more; step++ {
		synctest.Test(t, func(t *testing.T) {
			disk := newPlatter(1 << 30)
			n := newNode()
			again := func() *node { // with the votes and snapshots that there are now
				other := newNode()
				for _, key := range [][]byte{keyTerm, keyVote} {
					if v, err := n.disk.InmemStore.Get(key); err == nil {
						other.disk.InmemStore.Set(key, v)
					}
				}
				other.files.folder.(*memory).files = maps.Clone(n.files.folder.(*memory).files)
				return other
			}
			run := func(n *node, disk *platter, name string) (done []string, err error) {
				g, err := openSegments(disk, smallSegment, true)
				if err != nil {
					return nil, err
				}
				defer g.Close()
				n.log = g
				if err := alone(t, n); err != nil {
					return nil, err
				}
				defer n.stop(t)
				done, err = n.work(name)
				return done, err
			}
			confirmed, err := run(n, disk, "before")
			if err != nil {
				t.Fatal(err)
			}
			disk.failAt = len(disk.ops) + step
			done, err := run(n, disk, "now")
			confirmed = append(confirmed, done...)
			steps, last := disk.steps()
			more = steps > disk.failAt
			if !more && err != nil {
				t.Errorf("step %d: %v, want no error without a fault", step, err)
			}
			for found := range disk.crashed {
				n := again()
				if _, err := run(n, found, "after"); err != nil {
					t.Fatalf("step %d, %s: %v", step, last, err)
				}
				for _, want := range confirmed {
					if !slices.Contains(n.fsm.list, want) {
						t.Errorf("step %d, %s: %q is lost", step, last, want)
					}
				}
			}
		})
	}
}

// FuzzSegments looks for a file, or a group with a valid checksum, that makes
// opening fail with anything but an error.
func FuzzSegments(f *testing.F) {
	disk := newPlatter(1 << 30)
	g, err := openSegments(disk, smallSegment, true)
	if err != nil {
		f.Fatal(err)
	}
	if err := errors.Join(g.StoreLogs([]*raft.Log{entry(7, 1, "x"), entry(8, 1, "y")}), g.DeleteRange(7, 7), g.Close()); err != nil {
		f.Fatal(err)
	}
	f.Add(disk.files()["1.segment"])
	f.Add([]byte{bodyEntries, 9, 1, 0, 1, 'x', 0})
	f.Add([]byte{bodyDeletion, 8, 9})
	f.Add([]byte{bodyDeletion, 0, 200, 1})
	f.Add([]byte{bodyOpening, 1, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) == 0 || len(b) > 1<<16 {
			return
		}
		open := func(p *platter) {
			g, err := openSegments(p, smallSegment, false)
			if err != nil {
				return
			}
			first, _ := g.FirstIndex()
			last, _ := g.LastIndex()
			for i := first; i <= last && i > 0; i++ {
				if err := g.GetLog(i, &raft.Log{}); err != nil {
					t.Errorf("entry %d of %d to %d: %v", i, first, last, err)
				}
			}
			g.Close()
		}
		open(put(map[string][]byte{"1.segment": b}))
		p := put(disk.files())
		g, err := openSegments(p, smallSegment, false)
		if err != nil {
			t.Fatal(err)
		}
		g.add(append(make([]byte, headSize), b...))
		g.Close()
		open(p)
	})
}

// inUse is a folder that can neither remove nor replace some files.
type inUse struct {
	*platter
	names []string
}

func (f *inUse) remove(name string) error {
	if slices.Contains(f.names, name) {
		return fs.ErrPermission
	}
	return f.platter.remove(name)
}

func (f *inUse) rename(from, to string) error {
	if slices.Contains(f.names, to) && f.files()[to] != nil {
		return fs.ErrPermission
	}
	return f.platter.rename(from, to)
}

// Segments that another program holds open stop neither the log nor its
// compaction, and go once they are released (P21).
func TestSegmentsInUse(t *testing.T) {
	for _, held := range [][]string{{"1.segment"}, {"2.segment"}, {"1.segment", "3.segment", "4.segment"}} {
		disk := &inUse{newPlatter(1 << 30), held}
		g, err := openSegments(disk, smallSegment, true)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range workload() {
			if err := c.do(g); err != nil {
				t.Fatalf("%v, %s: %v", held, c.name, err)
			}
			for after := range disk.crashed {
				again, err := openSegments(&inUse{after, held}, smallSegment, false)
				if err != nil || !same(readAll(t, again), c.log) {
					t.Fatalf("%v: another log after %s and a crash: %v", held, c.name, err)
				}
				again.Close()
			}
		}
		for name, data := range disk.files() {
			dead := segmentNumber(name) > 0 && segmentNumber(name) < uint64(g.locations[0].segment)
			if dead && !slices.Contains(held, name) && len(data) >= smallSegment {
				t.Errorf("%v: %s still takes %d bytes", held, name, len(data))
			}
		}
		g.Close()
		if g, err = openSegments(disk.platter, smallSegment, false); err != nil {
			t.Fatal(err)
		}
		g.Close()
		if disk.files()[held[0]] != nil {
			t.Errorf("%s stays after its release", held[0])
		}
	}
}

// tight is a folder on a volume with so many free bytes.
type tight struct {
	*platter
	bytes uint64
}

func (f tight) free() (uint64, bool) { return f.bytes, true }

// On a volume that is nearly full the log makes small segments.
func TestSegmentsShrinkOnFullVolume(t *testing.T) {
	for free, want := range map[uint64]int{1 << 30: segmentSize, 32 << 20: 1 << 20, 100 << 10: minSegment} {
		disk := tight{newPlatter(1 << 30), free}
		g, err := openSegments(disk, segmentSize, true)
		if err != nil {
			t.Fatal(err)
		}
		g.Close()
		if len(disk.files()["1.segment"]) != want {
			t.Errorf("with %d bytes free a segment has %d, want %d", free, len(disk.files()["1.segment"]), want)
		}
	}
}
