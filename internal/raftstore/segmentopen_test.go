// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// appended returns an open log of so many entries, each of them a group.
func appended(t *testing.T, disk folder, segment, entries, size int) (*Segments, naive) {
	t.Helper()
	g, err := openSegments(disk, segment, true)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	for i := range uint64(entries) {
		if err := g.StoreLog(entry(i+1, 1, strings.Repeat("x", size))); err != nil {
			t.Fatal(err)
		}
	}
	if g.next != nil { // the disk is at rest from here on
		s, err := g.next()
		g.next = func() (blankSegment, error) { return s, err }
	}
	return g, readAll(t, g)
}

func reopened(t *testing.T, disk folder) (naive, error) {
	t.Helper()
	g, err := openSegments(disk, smallSegment, false)
	if err != nil {
		return nil, err
	}
	defer g.Close()
	return readAll(t, g), nil
}

// After a kill, any loss at the end of the log is detected. After a power loss
// it is detected unless only the last group is hit (P19).
func TestLostEndOfLogIsDetected(t *testing.T) {
	disk := newPlatter(1 << 30)
	g, _ := appended(t, disk, 4096, 20, 30)
	lastGroup := int(g.locations[19].at) - headSize - 1
	file := disk.now["1.segment"]
	for from := range g.end {
		for what, data := range map[string][]byte{"kill": file.data, "power loss": file.synced} {
			b := bytes.Clone(data)
			clear(b[from:])
			log, err := reopened(t, put(map[string][]byte{"1.segment": b}))
			if what == "power loss" && from >= lastGroup {
				if len(log) != 19 || err != nil {
					t.Errorf("%s, zeros from %d on: %d entries, %v; want 19", what, from, len(log), err)
				}
			} else if !is[*CorruptError](err) {
				t.Errorf("%s, zeros from %d on: %d entries, %v; want a CorruptError", what, from, len(log), err)
			}
		}
	}
}

// A seal that lags, as earlier releases leave it, is no damage, and is brought up
// to date.
func TestLaggingSealIsUpdated(t *testing.T) {
	disk := newPlatter(1 << 30)
	g, want := appended(t, disk, 4096, 20, 30)
	files := disk.files()
	putHead(files["1.segment"], g.key[:], 0, nil)
	disk = put(files)
	if _, got := appended(t, disk, 4096, 0, 0); !same(got, want) {
		t.Fatalf("%d entries, want the %d that were stored", len(got), len(want))
	}
	files = disk.files()
	clear(files["1.segment"][g.end-10:])
	if _, err := reopened(t, put(files)); !is[*CorruptError](err) {
		t.Error(err)
	}
}

// Segments that compaction has removed may reappear. A gap among the needed
// ones is damage, and then nothing is removed (P19).
func TestGapsBetweenSegments(t *testing.T) {
	for _, to := range []uint64{4, 6} {
		disk := newPlatter(1 << 30)
		g, want := appended(t, disk, smallSegment, 6, 2*smallSegment/3) // one in each segment
		old := disk.files()
		if err := g.DeleteRange(1, to); err != nil {
			t.Fatal(err)
		}
		for subset := range 1 << 5 {
			files := disk.files()
			for n := range uint64(5) {
				if name := segmentName(n + 1); subset>>n&1 == 1 {
					files[name] = old[name]
				}
			}
			found := put(files)
			if log, err := reopened(t, found); err != nil || !same(log, want.without(1, to)) {
				t.Errorf("deleted up to %d, %05b back: %d entries, %v; want those after the deleted ones", to, subset, len(log), err)
			}
			if len(found.files()) != len(disk.files()) {
				t.Errorf("deleted up to %d, %05b back: %d files stay; want %d", to, subset, len(found.files()), len(disk.files()))
			}
		}
	}
	for name, deleted := range map[string][2]uint64{"its beginning": {1, 1}, "its end": {4, 6}} {
		disk := newPlatter(1 << 30)
		g, _ := appended(t, disk, smallSegment, 6, 2*smallSegment/3)
		if err := g.DeleteRange(deleted[0], deleted[1]); err != nil {
			t.Fatal(err)
		}
		files := disk.files()
		delete(files, "3.segment")
		files["9.segment"+tmpSuffix] = []byte("who knows")
		found := put(files)
		if _, err := reopened(t, found); !is[*CorruptError](err) || len(found.files()) != len(files) {
			t.Errorf("without %s: %d of %d files, %v; want all, and a CorruptError", name, len(found.files()), len(files), err)
		}
	}
}

// Earlier releases wrote to segments whose names were not durable. One that has
// its temporary name again is found, even if a blank one has its number (P1).
func TestSegmentWithTemporaryNameIsAdopted(t *testing.T) {
	disk := newPlatter(1 << 30)
	_, want := appended(t, disk, smallSegment, 3, 2*smallSegment/3)
	for _, name := range slices.Sorted(maps.Keys(disk.files()))[:3] {
		for _, last := range []string{"", "4.segment"} { // which was only preallocated
			files := disk.files()
			delete(files, last)
			_, blank := newBlankSegment(segmentNumber(name), smallSegment)
			blank = append(blank, make([]byte, smallSegment-len(blank))...)
			files["10.segment.tmp"], files["11.segment.tmp"], files["12.segment.tmp"] = blank, files[name], blank
			delete(files, name)
			if log, err := reopened(t, put(files)); err != nil || !same(log, want) {
				t.Errorf("%s: %d entries, %v; want the %d that were stored", name, len(log), err, len(want))
			}
		}
	}
}

// An entry that could not be read back is not written.
func TestUnreadableEntriesAreRefused(t *testing.T) {
	for entries, indexes := range map[int][]uint64{0: {0, math.MaxInt64 + 1}, 2: {2, 4}} {
		disk := newPlatter(1 << 30)
		g, want := appended(t, disk, smallSegment, entries, 1)
		for _, index := range indexes {
			if g.StoreLog(entry(index, 1, "")) == nil {
				t.Errorf("entry %d is accepted after %d, want an error", index, entries)
			}
			if log, err := reopened(t, put(disk.files())); err != nil || !same(log, want) {
				t.Errorf("after entry %d: %d entries, %v; want the %d that were stored", index, len(log), err, len(want))
			}
		}
	}
	g, _ := appended(t, newPlatter(1<<30), smallSegment, 0, 0)
	g.newest = maxSegment
	if g.StoreLog(entry(1, 1, strings.Repeat("x", smallSegment))) == nil {
		t.Error("there is a segment after the last")
	}
}

// Large values at full speed fill 2^32 segments in ten years.
func TestSegmentNumbersGoBeyond32Bits(t *testing.T) {
	_, blank := newBlankSegment(math.MaxUint32, smallSegment)
	disk := put(map[string][]byte{segmentName(math.MaxUint32): append(blank, make([]byte, smallSegment-len(blank))...)})
	_, want := appended(t, disk, smallSegment, 3, 2*smallSegment/3)
	if log, err := reopened(t, put(disk.files())); err != nil || len(log) != 3 || !same(log, want) {
		t.Errorf("%d entries, %v; want the 3 that were stored", len(log), err)
	}
}

// slowSyncs is a folder whose edited files take a second to sync.
type slowSyncs struct {
	folder
	count atomic.Int64
}

type slowlySynced struct {
	editor
	in *slowSyncs
}

func (s *slowSyncs) edit(name string) (editor, error) {
	e, err := s.folder.edit(name)
	return slowlySynced{e, s}, err
}

func (s slowlySynced) Sync() error {
	s.in.count.Add(1)
	time.Sleep(time.Second)
	return s.editor.Sync()
}

func TestOpeningSyncsOldSegmentsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newPlatter(1 << 30)
		appended(t, disk, 4096, 10, 3000)
		slow, began := &slowSyncs{folder: put(disk.files())}, time.Now()
		g, err := openSegments(slow, 4096, false)
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		if syncs, took := slow.count.Load(), time.Since(began); syncs != 10 || took != time.Second {
			t.Errorf("opening took %d syncs and %v, want 10 in 1s", syncs, took)
		}
	})
}
