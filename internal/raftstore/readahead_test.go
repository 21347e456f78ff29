// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

// meteredFolder counts what is read from its files.
type meteredFolder struct {
	folder
	calls, bytes int
}

type meteredFile struct {
	reader
	of *meteredFolder
}

func (f *meteredFolder) open(name string) (reader, int64, error) {
	r, size, err := f.folder.open(name)
	return meteredFile{r, f}, size, err
}

func (r meteredFile) ReadAt(p []byte, at int64) (int, error) {
	r.of.calls++
	r.of.bytes += len(p)
	return r.reader.ReadAt(p, at)
}

// uncachedLog is a store without a cache, whose entries fill several segments.
type uncachedLog struct {
	*Store
	t    *testing.T
	disk *meteredFolder
}

const uncachedEntries, uncachedSize = 1000, 200

func newUncachedLog(t *testing.T) uncachedLog {
	disk := &meteredFolder{folder: &memory{files: map[string][]byte{}}}
	g, err := openSegments(disk, 64<<10, true)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(Config{Log: g, Stable: raft.NewInmemStore(), CacheBytes: -1, Release: g.Close})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	u := uncachedLog{s, t, disk}
	for i := range uint64(uncachedEntries) {
		u.put(i+1, 1)
	}
	disk.calls, disk.bytes = 0, 0
	return u
}

func uncachedData(index uint64) string { return fmt.Sprintf("%*d", uncachedSize, index) }

func (u uncachedLog) put(index, term uint64) {
	if err := u.StoreLog(entry(index, term, uncachedData(index))); err != nil {
		u.t.Fatal(err)
	}
}

func (u uncachedLog) want(index, term uint64) {
	u.t.Helper()
	var l raft.Log
	if err := u.ReadLog(index, &l); err != nil || l.Term != term || string(l.Data) != uncachedData(index) {
		u.t.Fatalf("got entry %d of term %d, %v; want entry %d of term %d", l.Index, l.Term, err, index, term)
	}
}

func TestEntriesInOrderAreReadTogether(t *testing.T) {
	u := newUncachedLog(t)
	for i := range uint64(uncachedEntries) {
		u.want(i+1, 1)
	}
	if most := uncachedEntries / 20; u.disk.calls > most {
		t.Errorf("%d calls of the disk, want at most %d", u.disk.calls, most)
	}
}

// Two members catch up from different places.
func TestAlternatingReadersWasteLittle(t *testing.T) {
	const turn = 4
	u := newUncachedLog(t)
	for from := uint64(1); from < uncachedEntries/2; from += turn {
		for _, offset := range []uint64{0, uncachedEntries / 2} {
			for i := range uint64(turn) {
				u.want(offset+from+i, 1)
			}
		}
	}
	if most := 3 * uncachedEntries * uncachedSize; u.disk.bytes > most {
		t.Errorf("%d bytes were read, want at most %d", u.disk.bytes, most)
	}
}

func TestEntryThatWasReadAheadCanBeReplaced(t *testing.T) {
	u := newUncachedLog(t)
	for i := range uint64(20) {
		u.want(i+1, 1)
	}
	if err := u.DeleteRange(21, uncachedEntries); err != nil {
		t.Fatal(err)
	}
	u.put(21, 2)
	u.want(21, 2)
}

// The store forgets entries before the disk does, and a read may come in between.
func TestEntryThatIsBeingDeletedIsNotReadAhead(t *testing.T) {
	u := newUncachedLog(t)
	u.evict(21, uncachedEntries, position{})
	for i := range uint64(20) {
		u.want(i+1, 1)
	}
	if err := u.log.DeleteRange(21, uncachedEntries); err != nil {
		t.Fatal(err)
	}
	u.put(21, 2)
	u.want(21, 2)
}
