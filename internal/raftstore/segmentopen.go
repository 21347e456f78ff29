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

// OpenSegments opens the log in dir, and reports damage as a *CorruptError. If
// there is no log, OpenSegments creates one only if votes contains no identity
// yet. Otherwise a member has run here before, so the missing log is reported
// as damage.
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
				f.remove(name) // if this fails, Segments.create removes the file when it needs the name
			}
			err = g.reap()
		}
		if err != nil {
			return nil, errors.Join(err, g.Close())
		}
		return g, nil
	}
}

// listSegments returns the numbers of the segments in f in ascending order, and
// the names of the temporary files in f.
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

// load rebuilds the in-memory index by replaying the segments with the given
// numbers, which are in ascending order.
//
// If the segment numbers have a gap, load replays only the segments after the
// last gap. The replayed segments may record a deletion that proves that the
// log no longer needs the earlier segments, which are then harmless leftovers
// of a compaction. Without that proof, load reports a missing segment.
//
// The first result is the number of a missing segment that may contain entries,
// or 0. The caller looks for that segment among the temporary files.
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
	// The segment numbers have no gap, but nothing in the log confirms that any
	// segments before the first one were deleted on purpose. Accept that,
	// because earlier releases did not keep such a record. If entries are
	// really missing, Store.GuardSnapshots notices later that the log does not
	// begin early enough.
	default:
		return before, nil
	}
}

func missingSegment(n uint64) error { return corruptFile("%s is missing", segmentName(n)) }

// findSegment searches the given temporary files for copies of segment n. It
// returns the name of the copy with the most valid data, or "" if there is
// none.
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

// readSegment returns the contents of the named file. A file that is shorter
// than two heads is padded with zeros to that length, so that callers need no
// bounds checks.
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

// openNext advances to the next segment while the log is being loaded. First it
// records in the current segment's seal that another segment follows, and
// closes the current segment. Then it replays the next segment, which becomes
// the newest. openNext does not sync the segment that it has closed, so the
// caller must do that.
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
		// The last group has no end mark, so the previous process may have been
		// killed after writing the group but before flushing it. Write and
		// flush it again.
		g.end = last
		return g.flush(b[last:end])
	}
	return g.putSeal(0)
}
