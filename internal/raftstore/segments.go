// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/util/codec"
)

const (
	// segmentSize is the preallocated size of a segment. The next segment is
	// created when the current one is half full, so that appends do not have to
	// wait for it.
	segmentSize = 4 << 20

	// maxEmptyTime limits the time that one compaction spends on shrinking
	// obsolete segments that it cannot remove yet (see Segments.reap). Shrinking a
	// segment needs flushes. Without maxEmptyTime, the compaction could exceed the
	// timeout for a call to the log, which would stop the member.
	maxEmptyTime = time.Second

	// maxGroupBytes is the approximate limit on the bytes in one group, and
	// thus in one flush. A larger batch of entries is split into several
	// groups.
	maxGroupBytes = 1 << 20
)

// Segments is a raft.LogStore that keeps the log in a sequence of preallocated
// files, called segments. Appending a batch of entries costs one flush, and
// because the files are preallocated, the flush writes no file metadata.
//
// Calls that modify the log must not overlap. GetLog may be called concurrently
// with them.
type Segments struct {
	folder  folder
	size    int    // the size of a new segment
	oldest  uint64 // the number of the oldest segment
	needed  uint64 // segments older than this are proven to have no live entries; 0 without such proof
	emptied uint64 // the newest segment that reap has replaced with a tiny file
	newest  uint64
	next    func() (blankSegment, error) // waits for the next segment; nil if none is being prepared
	spares  spares
	group   []byte // a reusable buffer for encoding appended groups

	// These fields describe the newest segment, to which entries are appended.
	file   editor // nil if the segment is not open
	key    [keySize]byte
	end    int    // the offset at which its groups end
	limit  int    // the length of its file
	sealed uint32 // the number in its seal
	failed bool   // a write has failed, so the seal must not be written any more

	mu        sync.Mutex      // guards the fields below
	first     uint64          // the index of the oldest entry
	locations []entryLocation // one for each entry, starting at first
	from      uint64          // the segment that reader has open, or 0
	reader    reader
}

// entryLocation says in which segment an entry is stored, and at which offset.
type entryLocation struct {
	segment  uint64
	at, size uint32
}

func (p entryLocation) end() uint32 { return p.at + p.size }

var _ raft.LogStore = (*Segments)(nil)

// replay applies the body of one group to the in-memory index. The arguments
// segment and end locate the group, by the segment's number and the offset at
// which the group ends. The size argument is the length of the segment's file.
// It must match the length that is recorded in the segment's first group.
func (g *Segments) replay(body []byte, segment uint64, end, size int) error {
	r := codec.NewReader(body[1:])
	switch body[0] {
	case bodyOpening:
		if r.Uvarint() != segment || r.Uvarint() != uint64(size) {
			return corruptFile("%s is truncated or was replaced", segmentName(segment))
		}
	case bodyEntries:
		for r.Len() > 0 {
			at := r.Len()
			l := readEntry(&r)
			if last, _ := g.LastIndex(); !follows(l.Index, last) {
				return corruptFile("entry %d is out of sequence", l.Index)
			}
			if len(g.locations) == 0 {
				g.first = l.Index
			}
			g.locations = append(g.locations, entryLocation{segment, uint32(end - at), uint32(at - r.Len())})
		}
	case bodyDeletion:
		g.replayDeletion(r.Uvarint(), r.Uvarint(), segment)
	default:
		return &NewerError{"the log"}
	}
	return r.Done()
}

// follows reports whether an entry with the given index may be appended to the
// log. The argument last is the log's last index, or 0 if the log is empty. An
// empty log may begin at any valid index.
func follows(index, last uint64) bool {
	return index > 0 && index <= maxIndex && (last == 0 || index == last+1)
}

// replayDeletion removes the entries in the range from..to from the in-memory
// index. segment is the segment in which the deletion is recorded.
//
// replayDeletion also updates g.needed, the oldest segment that the log still
// needs, if the deletion shows that older segments are obsolete. That works
// even if those segments were not replayed:
//
//   - If the deletion clears the whole log, all earlier segments are obsolete.
//   - If entries remain after the deleted range, none can remain before it,
//     because the log has no holes. The segments before the first remaining
//     entry are then obsolete.
//   - Any other range that reaches the last entry leaves g.needed unchanged. It
//     may have truncated just the end of the log, and older segments may still
//     hold entries.
func (g *Segments) replayDeletion(from, to, segment uint64) {
	n := uint64(len(g.locations))
	switch {
	case from == 0 && to >= maxIndex:
		g.locations, g.needed = nil, segment
	case from > g.first:
		g.locations = g.locations[:min(from-g.first, n)]
	case min(to, maxIndex)+1 >= g.first:
		n = min(min(to, maxIndex)+1-g.first, n)
		g.locations, g.first = g.locations[n:], g.first+n
		if len(g.locations) > 0 {
			g.needed = g.locations[0].segment
		}
	}
}

// putSeal writes the seal of the newest segment, which records where the
// segment's flushed groups end. All groups must already have been flushed. Pass
// sealFollowed if the log continues in another segment, and 0 otherwise.
// putSeal does not sync, so the seal reaches the disk with the next flush.
func (g *Segments) putSeal(followed uint32) error {
	number := uint32(g.end) | followed | g.sealed&sealFollowed
	if number == g.sealed {
		return nil
	}
	var b [headSize]byte
	putHead(b[:], g.key[:], number, nil)
	g.sealed = number
	_, err := g.file.WriteAt(b[:], 0)
	return err
}

// seal writes and syncs the seal of the newest segment, and then closes the
// segment's file.
func (g *Segments) seal(followed uint32) (err error) {
	if g.file == nil {
		return nil
	}
	if !g.failed {
		err = cmp.Or(g.putSeal(followed), g.file.Sync())
	}
	err = cmp.Or(err, g.file.Close())
	g.file = nil
	return err
}

// Close seals the newest segment, deletes the spare files and closes the log.
func (g *Segments) Close() error {
	if g.next != nil {
		g.next()
		g.next = nil
	}
	g.spares.drop(g.folder, 0)
	if g.reader != nil {
		g.reader.Close()
	}
	return g.seal(0)
}

// flush writes b, which consists of whole groups, at the end of the newest
// segment, and syncs the file. It then writes the end mark and the seal, which
// prove that the groups were flushed.
func (g *Segments) flush(b []byte) error {
	_, err := g.file.WriteAt(b, int64(g.end))
	if err == nil {
		err = g.file.Sync()
	}
	g.end += len(b)
	if err == nil {
		var mark [headSize]byte
		putHead(mark[:], g.key[:], 0, nil)
		_, err = g.file.WriteAt(mark[:], int64(g.end))
	}
	if err == nil {
		err = g.putSeal(0)
	}
	g.failed = err != nil
	return err
}

// add appends the group b to the log, flushes it and updates the in-memory
// index. b must begin with headSize unused bytes, into which add writes the
// group's head.
func (g *Segments) add(b []byte) error {
	if len(b) > maxGroupSize {
		return fmt.Errorf("%d bytes do not fit into a segment", len(b))
	}
	for g.end+len(b)+headSize > g.limit {
		if err := g.advance(len(b)); err != nil {
			return err
		}
	}
	body := b[headSize:]
	putHead(b, g.key[:], uint32(len(body)), body)
	if err := g.flush(b); err != nil {
		return err
	}
	if g.next == nil && g.end > g.limit/2 {
		g.next = g.prepare(0)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.replay(body, g.newest, g.end, 0)
}

// advance seals the newest segment and switches to the next one. If the next
// segment has not been prepared in the background, advance creates it now. The
// room argument is then the minimum number of bytes that the new segment must
// have for groups.
func (g *Segments) advance(room int) error {
	s, err := blankSegment{}, errNotFound
	if g.next != nil {
		s, err = g.next()
		g.next = nil
	}
	if err != nil { // not prepared, or failed: the disk may have free space again by now
		s, err = g.prepare(room)()
	}
	if err == nil {
		err = g.seal(sealFollowed)
	}
	if err != nil {
		return err
	}
	g.newest, g.key, g.end, g.limit, g.sealed = g.newest+1, s.key, s.end, s.size, 0
	g.file, err = g.folder.edit(segmentName(g.newest))
	return err
}

// StoreLog appends one entry.
func (g *Segments) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. After a crash during the call, only a prefix of
// them may be stored.
func (g *Segments) StoreLogs(logs []*raft.Log) error {
	last, _ := g.LastIndex()
	for _, l := range logs {
		if !follows(l.Index, last) {
			return fmt.Errorf("entry %d is out of sequence after %d", l.Index, last)
		}
		last = l.Index
	}
	b := append(append(g.group[:0], zeros[:headSize]...), bodyEntries)
	for i, l := range logs {
		b = appendEntry(b, l)
		if cap(b) <= 2*maxGroupBytes {
			g.group = b
		}
		if i+1 == len(logs) || len(b) > maxGroupBytes {
			if err := g.add(b); err != nil {
				return err
			}
			b = b[:headSize+1]
		}
	}
	return nil
}

// DeleteRange deletes the entries in the range from..to, inclusive. The range
// must be at the beginning or at the end of the log.
func (g *Segments) DeleteRange(from, to uint64) error {
	if last, _ := g.LastIndex(); from <= g.first && to >= last {
		from, to = 0, maxIndex
	}
	if err := g.add(appendDeletion(make([]byte, headSize), from, to)); err != nil {
		return err
	}
	return g.reap()
}

// reap removes the segments that no longer contain any entry of the log. It
// does not sync the directory, so any of them may reappear after a power loss.
// Segments.load tolerates that.
//
// A sync after each removal would delay writes.
func (g *Segments) reap() (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	keep := g.needed
	if g.from < keep && g.reader != nil {
		err = g.reader.Close()
		g.from, g.reader = 0, nil
	}
	limit := g.spareLimit()
	g.spares.drop(g.folder, limit)
	for g.oldest < keep && g.retire(g.oldest, limit) {
		g.oldest++
	}
	// The loop above may have failed to remove an obsolete segment, because
	// Windows does not remove a file that another program has open. The later
	// obsolete segments must then stay too, because the log tracks its files as
	// one range of numbers that begins at g.oldest. To free their space anyway,
	// replace each of the later segments with a tiny segment that only records the
	// deletion of all earlier entries.
	deletion := appendDeletion(nil, 0, maxIndex)
	began := time.Now()
	for n := max(g.oldest, g.emptied) + 1; n < keep && time.Since(began) < maxEmptyTime; n++ {
		s, head := newBlankSegment(n, 8*headSize)
		head = appendGroup(appendGroup(head, s.key[:], deletion), s.key[:], nil)
		if g.create(n, head, s.size) == nil { // if this fails, the segment is in use too, and is left as it is
			g.emptied = n
		}
	}
	return err
}

// FirstIndex returns the index of the oldest entry, or 0 if the log is empty.
func (g *Segments) FirstIndex() (uint64, error) {
	if len(g.locations) == 0 {
		return 0, nil
	}
	return g.first, nil
}

// LastIndex returns the index of the newest entry, or 0 if the log is empty.
func (g *Segments) LastIndex() (uint64, error) {
	if len(g.locations) == 0 {
		return 0, nil
	}
	return g.first + uint64(len(g.locations)) - 1, nil
}

// GetLog reads the entry at index exactly as it was stored, without verifying
// its checksum.
func (g *Segments) GetLog(index uint64, l *raft.Log) error {
	logs, err := g.readRun(index, 1)
	if err == nil {
		*l = logs[0]
	}
	return err
}

// readRun reads up to count consecutive entries, starting at index, with a
// single disk read. Unless it fails, it returns at least one entry.
func (g *Segments) readRun(index uint64, count int) (logs []raft.Log, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if index < g.first || index-g.first >= uint64(len(g.locations)) {
		return nil, raft.ErrLogNotFound
	}
	run := g.locations[index-g.first:]
	first, n := run[0], 1
	for n < min(count, len(run)) && run[n].segment == first.segment && run[n].end()-first.at <= maxRunBytes {
		n++
	}
	if first.segment != g.from {
		if g.reader != nil {
			g.reader.Close()
		}
		g.from = 0
		g.reader, _, err = g.folder.open(segmentName(first.segment))
		if err != nil {
			return nil, err
		}
		g.from = first.segment
	}
	b := make([]byte, run[n-1].end()-first.at)
	if _, err := g.reader.ReadAt(b, int64(first.at)); err != nil {
		return nil, err
	}
	logs = make([]raft.Log, n)
	for i, p := range run[:n] {
		r := codec.NewReader(b[p.at-first.at : p.end()-first.at])
		logs[i] = readEntry(&r)
		if err := r.Done(); err != nil {
			return nil, err
		}
	}
	return logs, nil
}
