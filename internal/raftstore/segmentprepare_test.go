// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"slices"
	"strings"
	"testing"
)

// After a compaction the log reuses its files, and keeps no more spares than
// the volume has room for.
func TestSegmentsAreReused(t *testing.T) {
	disk := &tight{newPlatter(1 << 30), 1 << 40}
	g, err := openSegments(disk, minSegment, true)
	if err != nil {
		t.Fatal(err)
	}
	var log naive
	cycle := func(segments int) (created, spares int) {
		t.Helper()
		before, _ := disk.steps()
		for range 4 * segments {
			l := entry(log.last()+1, 1, strings.Repeat("x", minSegment/5))
			if err := g.StoreLog(l); err != nil {
				t.Fatal(err)
			}
			log = append(log, bareEntry(l))
		}
		if s, err := g.next(); err != nil { // the disk is at rest from here on
			t.Fatal(err)
		} else {
			g.next = func() (blankSegment, error) { return s, nil }
		}
		if err := g.DeleteRange(log.first(), log.last()-1); err != nil {
			t.Fatal(err)
		}
		log = log[len(log)-1:]
		again, err := openSegments(put(disk.files()), minSegment, false)
		if err != nil || !same(readAll(t, again), log) {
			t.Fatal("after a crash there is another log:", err)
		}
		again.Close()
		for _, op := range disk.ops[before:] {
			if strings.HasPrefix(op, "create") {
				created++
			}
		}
		return created, g.spares.len()
	}
	cycle(10)
	if created, spares := cycle(8); created > 0 || spares < 8 || spares > 10 {
		t.Errorf("in the steady state it creates %d files and keeps %d; want none, and 8 to 10", created, spares)
	}
	if _, spares := cycle(2 * maxSpares); spares != maxSpares {
		t.Errorf("after a burst it keeps %d files, want %d", spares, maxSpares)
	}
	disk.bytes = 3 * segmentShare * minSegment
	if _, spares := cycle(1); spares != 3 || len(disk.files()) != spares+2 {
		t.Errorf("on a volume that fills up it keeps %d spares, and has %d files; want 3 and 5", spares, len(disk.files()))
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	names, _ := disk.list()
	if slices.ContainsFunc(names, func(name string) bool { return segmentNumber(name) == 0 }) {
		t.Errorf("Close leaves %v, want only segments", names)
	}
}

// Spares are removed as soon as their room is needed, without a compaction, and
// the log keeps working (D43).
func TestSparesMakeRoom(t *testing.T) {
	disk := tight{newPlatter(1 << 30), 1 << 30}
	g, _ := appended(t, disk, smallSegment, 6, 2*smallSegment/3)
	if err := g.DeleteRange(1, 5); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ need, files int }{{1 << 30, 7}, {1<<30 + 1, 2}} {
		g.MakeRoom(int64(c.need))
		if len(disk.files()) != c.files {
			t.Errorf("with a need of %d bytes there are %d files, want %d", c.need, len(disk.files()), c.files)
		}
	}
	for i := range uint64(3) {
		if err := g.StoreLog(entry(7+i, 1, strings.Repeat("x", smallSegment/2))); err != nil {
			t.Error(err)
		}
	}
}
