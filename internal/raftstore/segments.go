// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
)

const (
	// segmentSize is the preallocated size of a segment. The next one is
	// created when the current one is half full, so that appends do not wait
	// for it.
	segmentSize = 4 << 20

	// maxEmptyTime is how long one compaction may empty segments. That takes flushes,
	// and a call that runs for too long ends the member.
	maxEmptyTime = time.Second

	// maxGroupBytes is about how much is flushed at once.
	maxGroupBytes = 1 << 20
)

// Segments is a raft.LogStore in files. A batch of entries costs one flush,
// which writes no file metadata, because the files are preallocated.
//
// Only one call at a time may change it. GetLog may run concurrently.
type Segments struct {
	folder  editable
	size    int    // of a new segment
	oldest  uint64 // segment
	emptied uint64 // the newest segment that reap has emptied
	newest  uint64
	next    func() (blankSegment, error) // waits for the next segment; nil if it is not being prepared
	spares  []string                     // files of old segments
	group   []byte                       // reused for what is appended

	// Of the newest segment.
	file   editor // nil if it is not open
	key    [keySize]byte
	end    int    // of its groups
	limit  int    // its length
	sealed uint32 // the number in its seal
	failed bool   // nothing is written any more

	mu        sync.Mutex      // guards the fields below
	first     uint64          // index of the oldest entry
	locations []entryLocation // of the entries
	from      uint64          // the segment that reader reads, 0 if there is none
	reader    reader
}

// entryLocation is where an entry is.
type entryLocation struct{ segment, at, size uint32 }

var _ raft.LogStore = (*Segments)(nil)

// editable is a folder whose files can be changed in place.
type editable interface {
	folder
	edit(name string) (editor, error)
}

// editor changes a file in place. Its length stays.
type editor interface {
	io.WriterAt
	io.Closer
	Sync() error
}

// OpenSegments opens the log in a directory, and reports damage as a
// *CorruptError. If votes has no identity yet, a missing log is created.
func OpenSegments(dir string, votes raft.StableStore) (*Segments, error) {
	if err := makeDir(dir); err != nil {
		return nil, err
	}
	var identity []byte
	if err := Protect(func() (err error) {
		identity, err = votes.Get(keyIdentity)
		return err
	}); err != nil && err.Error() != errNotFound.Error() {
		return nil, err
	}
	return openSegments(&directory{dir}, segmentSize, len(identity) == 0)
}

func openSegments(f editable, size int, fresh bool) (*Segments, error) {
	names, err := f.list()
	if err != nil {
		return nil, err
	}
	g, last := &Segments{folder: f, size: size}, uint64(0)
	for _, name := range names {
		if n := segmentNumber(name); n > 0 {
			last = max(last, n)
			if g.oldest == 0 || n < g.oldest {
				g.oldest = n
			}
		} else if strings.HasSuffix(name, tmpSuffix) {
			f.remove(name) // if this fails, create removes one that is in its way
		}
	}
	if g.oldest == 0 {
		g.oldest, last = 1, 1
		if fresh {
			_, err = g.prepare(0)()
		}
	}
	g.newest = g.oldest - 1
	for err == nil && (g.newest < last || g.sealed&sealFollowed != 0) {
		err = g.openNext()
	}
	if err == nil {
		err = g.reap()
	}
	if err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

// openNext seals the newest segment, replays the next one, and makes that the
// newest.
func (g *Segments) openNext() error {
	if err := g.seal(sealFollowed); err != nil {
		return err
	}
	n := g.newest + 1
	name := segmentName(n)
	r, size, err := g.folder.open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return corruptFile("%s is missing", name)
	}
	if err != nil {
		return err
	}
	b := make([]byte, max(size, 2*headSize))
	if _, err = r.ReadAt(b[:size], 0); size == 0 {
		err = nil
	}
	if err = cmp.Or(err, r.Close()); err != nil {
		return err
	}
	copy(g.key[:], b)
	last, end := 0, headSize
	for body := groupBody(b[end:], g.key[:]); body != nil; body = groupBody(b[end:], g.key[:]) {
		last, end = end, end+headSize+len(body)
		if err := g.replay(body, n, end, len(b)); err != nil {
			return err
		}
	}
	sealed := uint32(0)
	if isHead(b, g.key[:], nil) {
		sealed = binary.BigEndian.Uint32(b[keySize:])
	}
	if last == 0 || uint32(end) < sealed&^sealFollowed || len(b)-end < headSize || bytes.Contains(b[end+1:], g.key[:]) {
		return corruptFile("%s is damaged at byte %d", name, end)
	}
	g.newest, g.end, g.limit, g.sealed = n, end, len(b), sealed
	g.file, err = g.folder.edit(name)
	if err == nil && last > headSize && !isHead(b[end:], g.key[:], nil) {
		g.end = last // a process that was killed may have written the last group and not flushed it
		err = g.flush(b[last:end])
	}
	return err
}

// replay applies a group to the index in memory. The group ends at offset end
// of a segment of size bytes.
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
			if len(g.locations) == 0 {
				g.first = l.Index
			}
			if l.Index != g.first+uint64(len(g.locations)) || l.Index-1 >= math.MaxInt64 {
				return corruptFile("entry %d is out of sequence", l.Index)
			}
			g.locations = append(g.locations, entryLocation{uint32(segment), uint32(end - at), uint32(at - r.Len())})
		}
	case bodyDeletion:
		from, to, n := r.Uvarint(), r.Uvarint(), uint64(len(g.locations))
		if from > g.first {
			g.locations = g.locations[:min(from-g.first, n)]
		} else if to >= g.first {
			n = min(to-g.first+1, n)
			g.locations = g.locations[n:]
			g.first += n
		}
	default:
		return &NewerError{"the log"}
	}
	return r.Done()
}

// seal notes where the groups of the newest segment end, and closes it.
func (g *Segments) seal(followed uint32) (err error) {
	if g.file == nil {
		return nil
	}
	if end := uint32(g.end) | followed; end != g.sealed && !g.failed {
		var b [headSize]byte
		putHead(b[:], g.key[:], end, nil)
		_, err = g.file.WriteAt(b[:], 0)
		err = cmp.Or(err, g.file.Sync())
	}
	err = cmp.Or(err, g.file.Close())
	g.file = nil
	return err
}

// Close ends the use of the log.
func (g *Segments) Close() error {
	if g.next != nil {
		g.next()
		g.next = nil
	}
	g.dropSpares(0)
	if g.reader != nil {
		g.reader.Close()
	}
	return g.seal(0)
}

// flush writes and syncs whole groups at the end of the segment, and then
// writes the head that proves the flush.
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
	g.failed = err != nil
	return err
}

// add appends a group, whose head is still to be filled in.
func (g *Segments) add(b []byte) error {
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

// advance seals the newest segment, and makes a blank one the newest. If it has
// to create that first, it leaves room for so many bytes.
func (g *Segments) advance(room int) error {
	s, err := blankSegment{}, errNotFound
	if g.next != nil {
		s, err = g.next()
		g.next = nil
	}
	if err != nil { // there may be room on the disk by now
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

// StoreLogs appends entries. Where a crash comes in between, the first of them may be there.
func (g *Segments) StoreLogs(logs []*raft.Log) error {
	b := append(append(g.group[:0], zeros[:headSize]...), bodyEntries)
	for i, l := range logs {
		if b = appendEntry(b, l); cap(b) <= 2*maxGroupBytes {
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

// DeleteRange deletes entries at the log's beginning or its end.
func (g *Segments) DeleteRange(from, to uint64) error {
	b := append(make([]byte, headSize), bodyDeletion)
	if err := g.add(codec.AppendUvarint(codec.AppendUvarint(b, from), to)); err != nil {
		return err
	}
	return g.reap()
}

// reap removes the oldest segments as far as they have no entry.
func (g *Segments) reap() (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	keep := g.newest
	if len(g.locations) > 0 {
		keep = uint64(g.locations[0].segment)
	}
	if g.from < keep && g.reader != nil {
		err = g.reader.Close()
		g.from, g.reader = 0, nil
	}
	limit := g.spareLimit()
	g.dropSpares(limit)
	for g.oldest < keep && g.retire(g.oldest, limit) {
		g.oldest++
	}
	// Windows does not remove a file that another program has open. The log may
	// have no gap, so the segments behind that one stay until it is gone. They
	// give up their space all the same: each becomes a deletion of all before it.
	deletion := codec.AppendUvarint(codec.AppendUvarint([]byte{bodyDeletion}, 0), math.MaxInt64)
	began := time.Now()
	for n := max(g.oldest, g.emptied) + 1; n < keep && time.Since(began) < maxEmptyTime; n++ {
		s, head := newBlankSegment(n, 8*headSize)
		head = appendGroup(appendGroup(head, s.key[:], deletion), s.key[:], nil)
		if g.create(n, head, s.size) == nil { // else it is in use too, and stays as it is
			g.emptied = n
		}
	}
	return err
}

// FirstIndex returns the index of the oldest entry, 0 if there is none.
func (g *Segments) FirstIndex() (uint64, error) {
	if len(g.locations) == 0 {
		return 0, nil
	}
	return g.first, nil
}

// LastIndex returns the index of the newest entry, 0 if there is none.
func (g *Segments) LastIndex() (uint64, error) {
	if len(g.locations) == 0 {
		return 0, nil
	}
	return g.first + uint64(len(g.locations)) - 1, nil
}

// GetLog reads an entry, as it was stored.
func (g *Segments) GetLog(index uint64, l *raft.Log) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if index < g.first || index-g.first >= uint64(len(g.locations)) {
		return raft.ErrLogNotFound
	}
	p := g.locations[index-g.first]
	if n := uint64(p.segment); n != g.from {
		if g.reader != nil {
			g.reader.Close()
		}
		g.from, g.reader = 0, nil
		if g.reader, _, err = g.folder.open(segmentName(n)); err != nil {
			return err
		}
		g.from = n
	}
	b := make([]byte, p.size)
	if _, err := g.reader.ReadAt(b, int64(p.at)); err != nil {
		return err
	}
	r := codec.NewReader(b)
	*l = readEntry(&r)
	return r.Done()
}
