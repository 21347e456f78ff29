// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// OpenSegments opens the log in a directory, and reports damage as a
// *CorruptError. If votes has no identity yet, a missing log is created.
func OpenSegments(dir string, votes raft.StableStore) (*Segments, error) {
	f, err := makeDir(osFiles{}, dir)
	if err != nil {
		return nil, err
	}
	used, err := HasIdentity(votes)
	if err != nil {
		return nil, err
	}
	defer beginService(f)
	return openSegments(f, segmentSize, !used)
}

func openSegments(f folder, size int, fresh bool) (*Segments, error) {
	if err := f.sync(); err != nil {
		return nil, err
	}
	for {
		numbers, temporary, err := listSegments(f)
		if err != nil {
			return nil, err
		}
		g := &Segments{folder: f, size: size}
		if len(numbers) == 0 && fresh {
			if _, err := g.prepare(0)(); err != nil {
				return nil, err
			}
			continue
		}
		lacks, err := g.load(numbers)
		tmp, findErr := findSegment(f, lacks, temporary)
		if tmp != "" {
			if err := cmp.Or(g.Close(), adopt(f, tmp, segmentName(lacks))); err != nil {
				return nil, err
			}
			continue
		}
		if err = cmp.Or(findErr, err); err == nil {
			for _, name := range temporary {
				f.remove(name) // if this fails, create removes one that is in its way
			}
			err = g.reap()
		}
		if err != nil {
			return nil, errors.Join(err, g.Close())
		}
		return g, nil
	}
}

// listSegments returns the numbers of the segments, in order, and the names of
// the temporary files.
func listSegments(f folder) (numbers []uint64, temporary []string, err error) {
	names, err := f.list()
	for _, name := range names {
		if n := segmentNumber(name); n > 0 {
			numbers = append(numbers, n)
		} else if strings.HasSuffix(name, tmpSuffix) {
			temporary = append(temporary, name)
		}
	}
	slices.Sort(numbers)
	return numbers, temporary, err
}

// load replays the segments behind the last gap in their numbers. Those before it
// are left from a compaction if the log proves that it does not need them, and
// otherwise one is missing. lacks is a segment that is not there and may have
// entries, or 0.
func (g *Segments) load(numbers []uint64) (lacks uint64, err error) {
	if len(numbers) == 0 {
		return 1, missingSegment(1)
	}
	i := len(numbers) - 1
	for i > 0 && numbers[i-1] == numbers[i]-1 {
		i--
	}
	g.oldest, g.newest = numbers[0], numbers[i]-1
	for range numbers[i:] {
		if err := g.openNext(); err != nil {
			return 0, err
		}
	}
	sealed := numbers[i : len(numbers)-1]
	if err := syncAll(sealed, func(n uint64) error { return syncFile(g.folder, segmentName(n)) }); err != nil {
		return 0, err
	}
	switch before := numbers[i] - 1; {
	case g.sealed&sealFollowed != 0:
		return g.newest + 1, missingSegment(g.newest + 1)
	case g.needed > 0:
		return 0, nil
	case i > 0:
		return before, missingSegment(before)
	default: // earlier releases did not keep the proof; GuardSnapshots checks where the log begins
		return before, nil
	}
}

func missingSegment(n uint64) error { return corruptFile("%s is missing", segmentName(n)) }

// findSegment returns the temporary file that has the most of segment n, or "".
func findSegment(f folder, n uint64, temporary []string) (found string, err error) {
	if n == 0 {
		return "", nil
	}
	most := 0
	for _, name := range temporary {
		b, err := readSegment(f, name)
		if err != nil {
			return "", err
		}
		key, end := b[:keySize], headSize
		if !bytes.Equal(groupBody(b[end:], key), appendOpening(nil, n, len(b))) {
			continue
		}
		for body := groupBody(b[end:], key); body != nil; body = groupBody(b[end:], key) {
			end += headSize + len(body)
		}
		if end > most {
			found, most = name, end
		}
	}
	return found, nil
}

// readSegment returns a file, padded to two heads if it is shorter.
func readSegment(f folder, name string) ([]byte, error) {
	r, size, err := f.open(name)
	if err != nil {
		return nil, err
	}
	b := make([]byte, max(size, 2*headSize))
	if size > 0 {
		_, err = r.ReadAt(b[:size], 0)
	}
	return b, cmp.Or(err, r.Close())
}

// openNext seals the newest segment, replays the next one, and makes that the
// newest. The caller must sync the seal.
func (g *Segments) openNext() error {
	if g.file != nil {
		err := cmp.Or(g.putSeal(sealFollowed), g.file.Close())
		g.file = nil
		if err != nil {
			return err
		}
	}
	n := g.newest + 1
	name := segmentName(n)
	b, err := readSegment(g.folder, name)
	if err != nil {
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
	if g.file, err = g.folder.edit(name); err != nil {
		return err
	}
	if last > headSize && !isHead(b[end:], g.key[:], nil) {
		g.end = last // a process that was killed may have written the last group and not flushed it
		return g.flush(b[last:end])
	}
	return g.putSeal(0)
}
