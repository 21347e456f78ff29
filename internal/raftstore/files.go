// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	// keepSnapshots is the number of snapshots that are kept. The previous
	// snapshot is kept too, because it may still be in transit to a follower
	// when the next one is complete.
	keepSnapshots = 2

	// syncEvery is how many bytes of a snapshot are written between two syncs.
	// Syncing in steps keeps each sync short, so that an append to the log does
	// not have to wait for a gigabyte of snapshot data to be flushed.
	syncEvery = 8 << 20

	snapSuffix = ".snapshot"
	tmpSuffix  = ".tmp"
)

// Files is a raft.SnapshotStore that keeps each snapshot in one file.
//
// We do not use raft.FileSnapshotStore, because it silently skips a snapshot
// whose metadata is damaged. Raft would then restore an older snapshot, and
// lose the entries that have since been deleted from the log. Files keeps
// listing a damaged snapshot, and [Files.Open] reports the damage.
type Files struct {
	folder folder
	logger *slog.Logger

	mu     sync.Mutex
	number uint64 // the serial number in the name of the newest file
}

var _ raft.SnapshotStore = (*Files)(nil)

// OpenFiles opens the snapshot store in dir, and creates the directory if it is
// missing.
func OpenFiles(dir string, logger *slog.Logger) (*Files, error) {
	f, err := makeDir(osFiles{}, dir)
	if err != nil {
		return nil, err
	}
	defer beginService(f)
	return openFiles(f, logger)
}

// Free returns how many bytes can still be written to the volume that holds the
// snapshots, and whether that number is known.
func (s *Files) Free() (bytes int64, known bool) { return freeOf(s.folder) }

// Prune removes all snapshots but the newest.
func (s *Files) Prune() error { return s.reap(1) }

// NewMemory returns a snapshot store that keeps its files in memory, so they
// are lost when the process ends.
func NewMemory(logger *slog.Logger) *Files {
	return &Files{folder: &memory{files: map[string][]byte{}}, logger: logger}
}

// openFiles opens the snapshot store in f, and cleans up the temporary files
// that an earlier process has left behind.
func openFiles(f folder, logger *slog.Logger) (*Files, error) {
	s := &Files{folder: f, logger: logger}
	if err := f.sync(); err != nil {
		return nil, err
	}
	names, err := f.list()
	if err != nil {
		return nil, err
	}
	for _, file := range names {
		name, temporary := strings.CutSuffix(file, tmpSuffix)
		n, ok := parseSnapName(name)
		if !ok {
			continue
		}
		s.number = max(s.number, n.number)
		if temporary {
			if err := s.settle(name); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

// settle deals with the leftover temporary file of the named snapshot. It gives
// the file its final name if the snapshot is complete, and removes the file
// otherwise.
func (s *Files) settle(name string) error {
	r, size, err := s.folder.open(name + tmpSuffix)
	if err != nil {
		return err
	}
	_, err = readWhole(r, size)
	r.Close()
	if err == nil {
		return adopt(s.folder, name+tmpSuffix, name)
	}
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return err
	}
	s.remove(name + tmpSuffix)
	return nil
}

// snapName is the parsed name of a snapshot file. The name includes the
// snapshot's term and index, so that they are known even if the file cannot be
// read.
type snapName struct{ term, index, number uint64 }

func (n snapName) String() string {
	return fmt.Sprintf("%d-%d-%d%s", n.term, n.index, n.number, snapSuffix)
}

func parseSnapName(name string) (n snapName, ok bool) {
	parts := strings.Split(strings.TrimSuffix(name, snapSuffix), "-")
	if len(parts) != 3 {
		return n, false
	}
	for i, v := range [...]*uint64{&n.term, &n.index, &n.number} {
		var err error
		if *v, err = strconv.ParseUint(parts[i], 10, 64); err != nil {
			return n, false
		}
	}
	return n, n.String() == name
}

// names returns the names of the complete snapshot files, newest first.
func (s *Files) names() ([]snapName, error) {
	all, err := s.folder.list()
	if err != nil {
		return nil, err
	}
	var list []snapName
	for _, name := range all {
		if n, ok := parseSnapName(name); ok {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b snapName) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index), cmp.Compare(b.number, a.number))
	})
	return list, nil
}

// List returns the metadata of the snapshots, newest first and at most
// keepSnapshots of them. A snapshot that cannot be read is still listed, with
// the index and term from its file name.
func (s *Files) List() ([]*raft.SnapshotMeta, error) {
	names, err := s.names()
	if err != nil {
		return nil, err
	}
	var list []*raft.SnapshotMeta
	for _, n := range names[:min(len(names), keepSnapshots)] {
		m := raft.SnapshotMeta{Index: n.index, Term: n.term}
		if r, size, err := s.folder.open(n.String()); err == nil {
			if whole, _, _, err := readTail(r, size); err == nil && whole.Index == n.index && whole.Term == n.term {
				m = whole
			}
			r.Close()
		}
		m.ID = n.String()
		list = append(list, &m)
	}
	return list, nil
}

// Open verifies a snapshot by reading the whole file once, and then returns its
// metadata and a reader for its data. It returns a *CorruptError if the
// snapshot is damaged, and a *NewerError if the snapshot is in the format of a
// newer release.
func (s *Files) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	n, ok := parseSnapName(id)
	if !ok {
		return nil, nil, fmt.Errorf("%q is not a snapshot", id)
	}
	r, size, err := s.folder.open(id)
	if err != nil {
		return nil, nil, err
	}
	m, err := readWhole(r, size)
	if err == nil && (m.Index != n.index || m.Term != n.term) {
		err = errors.New("another one in its place")
	}
	if _, newer := errors.AsType[*NewerError](err); newer {
		r.Close()
		return nil, nil, &NewerError{"snapshot " + id}
	}
	if err != nil {
		r.Close()
		return nil, nil, &CorruptError{Reason: fmt.Sprintf("snapshot %s: %v", id, err)}
	}
	m.ID = id
	return &m, struct {
		io.Reader
		io.Closer
	}{bufio.NewReaderSize(io.NewSectionReader(r, 0, m.Size), 64<<10), r}, nil
}

// Create starts writing a new snapshot. The snapshot becomes part of the store
// once the returned sink has been closed without an error.
func (s *Files) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	s.mu.Lock()
	s.number++
	name := snapName{term, index, s.number}.String()
	s.mu.Unlock()
	w, err := s.folder.create(name + tmpSuffix)
	if err != nil {
		return nil, err
	}
	meta := raft.SnapshotMeta{
		Version:            v,
		ID:                 name,
		Index:              index,
		Term:               term,
		Configuration:      c,
		ConfigurationIndex: cIndex,
	}
	return &sink{files: s, w: w, meta: meta}, nil
}

// reap removes old snapshots, and keeps the given number of newest ones. It
// syncs the directory first, so that the snapshots that remain are certain to
// survive a crash.
func (s *Files) reap(keep int) error {
	names, err := s.names()
	if err == nil {
		err = s.folder.sync()
	}
	if err != nil {
		return err
	}
	for _, n := range names[min(len(names), keep):] {
		s.remove(n.String())
	}
	return nil
}

// remove removes a file that the member no longer needs, and only logs a
// failure. Windows rejects the removal while another program is reading the
// file. In that case, the next cleanup tries again.
func (s *Files) remove(name string) {
	if err := withoutRetries(s.folder).remove(name); err != nil {
		s.logger.Debug("removing an old snapshot", "err", err)
	}
}

// sink writes one snapshot to a temporary file. Raft may call Close or Cancel
// on the same sink more than once, so only the first of those calls has an
// effect.
type sink struct {
	files    *Files
	w        writer
	meta     raft.SnapshotMeta
	sum      uint32
	unsynced int
	done     bool
	err      error // the first error from Write or Close
}

func (k *sink) ID() string { return k.meta.ID }

// Write appends p to the snapshot's data. It does not retain p.
func (k *sink) Write(p []byte) (int, error) {
	if k.err == nil && k.done {
		k.err = fs.ErrClosed
	}
	if k.err != nil {
		return 0, k.err
	}
	n, err := k.w.Write(p)
	k.sum = checksum(k.sum, p[:n])
	k.meta.Size += int64(n)
	k.unsynced += n
	if err == nil && k.unsynced >= syncEvery {
		k.unsynced = 0
		err = k.w.Sync()
	}
	k.err = err
	return n, err
}

// Close completes the snapshot. If it returns nil, the snapshot survives any
// crash.
func (k *sink) Close() error {
	if k.done {
		return k.err
	}
	k.done = true
	if k.err == nil {
		meta := appendMeta(nil, &k.meta)
		_, k.err = k.w.Write(appendTail(meta, k.sum, meta))
	}
	if k.err == nil {
		k.err = k.w.Sync()
	}
	k.err = cmp.Or(k.err, k.w.Close())
	if k.err == nil {
		k.err = k.files.folder.rename(k.meta.ID+tmpSuffix, k.meta.ID)
	}
	if k.err != nil {
		k.files.folder.remove(k.meta.ID + tmpSuffix)
		return k.err
	}
	k.err = k.files.reap(keepSnapshots)
	return k.err
}

// Cancel discards the unfinished snapshot.
func (k *sink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	return errors.Join(k.w.Close(), k.files.folder.remove(k.meta.ID+tmpSuffix))
}
