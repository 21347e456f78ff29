// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
)

// Each segment file is written at its full length before it is used, so that an
// append does not change any file metadata. However, filling every new file
// with zeros would double the amount of data that the log writes. Compaction
// therefore keeps the files of obsolete segments as spares, and new segments
// reuse those files. A reused file gets a new key, which invalidates the old
// groups in it.

const (
	// On a volume that is short of space, a new segment takes only
	// 1/segmentShare of the free bytes, but at least minSegment bytes. This
	// lets the log use the last bytes of the volume, and keeps a single segment
	// from taking the space that a snapshot needs. The spare files together are
	// limited to the same share of the free bytes.
	segmentShare = 32
	minSegment   = 16 << 10

	// maxSpares limits the number of spare files. It is about twice the number
	// of segments that the log of a small tree fills between two snapshots.
	maxSpares = 32
)

// zeros is the buffer with which new segment files are filled, piece by piece.
// If a file were filled with a single write, Linux would cache it in huge
// pages, which makes every later append slower.
var zeros [64 << 10]byte

// blankSegment describes a newly prepared segment, which contains no group
// other than its opening.
type blankSegment struct {
	key  [keySize]byte
	end  int // the offset at which the opening ends
	size int
}

// newBlankSegment describes a new, empty segment with the number n and a fresh
// random key. It also returns the bytes with which the segment's file must
// begin: the seal, and the first group, which records the segment's number and
// length.
func newBlankSegment(n uint64, size int) (blankSegment, []byte) {
	s := blankSegment{size: size}
	rand.Read(s.key[:])
	b := appendGroup(appendGroup(nil, s.key[:], nil), s.key[:], appendOpening(nil, n, size))
	s.end = len(b)
	return s, b
}

// prepare starts to create the next segment in the background. The room
// argument is the minimum number of bytes that the segment must have for
// groups. prepare returns a function that waits for the result. Call that
// function only once.
func (g *Segments) prepare(room int) func() (blankSegment, error) {
	n, spare := g.newest+1, g.spares.take()
	var s blankSegment
	done := spawn(func() error {
		if n > maxSegment {
			return errors.New("the log has used all numbers of segments")
		}
		size := g.size
		if free, known := freeOf(g.folder); known {
			size = int(min(int64(size), max(free/segmentShare, minSegment)))
		}
		var head []byte
		s, head = newBlankSegment(n, max(size, room+5*headSize))
		if spare != "" {
			if g.overwrite(spare, head, s.size) {
				return g.publish(spare, n, nil)
			}
			g.folder.remove(spare)
		}
		return g.create(n, head, s.size)
	})
	return func() (blankSegment, error) {
		err := <-done
		return s, err
	}
}

// overwrite turns a spare file into a new segment. It writes the new segment's
// first bytes, given in the head argument, to the beginning of the file, and
// syncs the file. It returns false if the file does not have exactly the given
// size, or cannot be written.
func (g *Segments) overwrite(spare string, head []byte, size int) bool {
	r, length, err := g.folder.open(spare)
	// Sync the directory before changing the file. The file is an obsolete
	// segment that was renamed to become a spare. Without the sync, a crash
	// could undo that rename, and the overwritten file would reappear under the
	// old segment's name.
	if err != nil || r.Close() != nil || length != int64(size) || g.folder.sync() != nil {
		return false
	}
	f, err := g.folder.edit(spare)
	if err != nil {
		return false
	}
	_, err = f.WriteAt(head, 0)
	return cmp.Or(err, f.Sync(), f.Close()) == nil
}

// create writes segment n as a new file, which consists of head followed by
// zeros up to size bytes.
func (g *Segments) create(n uint64, head []byte, size int) error {
	tmp := segmentName(n) + tmpSuffix
	if err := g.folder.remove(tmp); err != nil {
		return err
	}
	w, err := g.folder.create(tmp)
	if err != nil {
		return err
	}
	_, err = w.Write(head)
	for at := len(head); at < size && err == nil; {
		k := min(len(zeros)-at%len(zeros), size-at)
		_, err = w.Write(zeros[:k])
		at += k
	}
	return g.publish(tmp, n, cmp.Or(err, w.Sync(), w.Close()))
}

// publish durably renames the file tmp to the name of segment n. err is the
// result of writing tmp. If it is not nil, or if the rename fails, publish
// removes tmp and returns the error.
func (g *Segments) publish(tmp string, n uint64, err error) error {
	if err == nil {
		err = g.folder.rename(tmp, segmentName(n))
	}
	if err != nil {
		g.folder.remove(tmp) // the file may be occupying the last free bytes of the volume
		return err
	}
	return g.folder.sync()
}

// spareLimit returns how many spare files may be kept, given the free space on
// the volume.
func (g *Segments) spareLimit() int {
	free, known := freeOf(g.folder)
	if !known {
		return 0
	}
	return int(min(maxSpares, free/segmentShare/int64(g.size)))
}

// retire removes the obsolete segment n from the log. It keeps the segment's
// file as a spare for reuse, unless the number of spares has reached the given
// limit. In that case it deletes the file. It returns false if the file could
// be neither renamed nor deleted.
func (g *Segments) retire(n uint64, limit int) bool {
	f, name := withoutRetries(g.folder), segmentName(n)
	if g.spares.len() < limit && f.rename(name, name+tmpSuffix) == nil {
		g.spares.add(name + tmpSuffix)
		return true
	}
	return f.remove(name) == nil
}

// MakeRoom frees disk space if the volume has less than the given number of
// bytes free. It does so by deleting the spare files, which the log keeps for
// reuse as future segments. It may be called concurrently with any other
// method.
func (g *Segments) MakeRoom(need int64) {
	if g.spares.len() == 0 {
		return
	}
	if free, _ := freeOf(g.folder); free < need {
		g.spares.drop(g.folder, 0)
	}
}

// spares holds the names of the files of obsolete segments that are kept for
// reuse.
type spares struct {
	mu    sync.Mutex // never held during disk I/O
	names []string
}

func (s *spares) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.names)
}

func (s *spares) add(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names = append(s.names, name)
}

// take removes a spare file from the list and returns its name, or returns ""
// if there is none. The caller then owns the file.
func (s *spares) take() (name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.names) - 1; last >= 0 {
		name, s.names = s.names[last], s.names[:last]
	}
	return name
}

// drop deletes spare files until at most keep are left. If a file cannot be
// deleted, it is removed the next time that the log is opened.
func (s *spares) drop(f folder, keep int) {
	s.mu.Lock()
	keep = min(keep, len(s.names))
	extra := slices.Clone(s.names[keep:])
	s.names = s.names[:keep]
	s.mu.Unlock()
	for _, name := range extra {
		withoutRetries(f).remove(name)
	}
}
