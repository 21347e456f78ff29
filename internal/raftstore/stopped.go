// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// Stopped gives access to the stores of a member that is not running, in the
// state in which the member's next start would find them. Changes to these
// stores never reach the disk.
type Stopped struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots *Files
	Segments  *Segments // nil if the log is stored inside the votes file
}

// ReadStopped opens the votes file, the log and the snapshots with the given
// names in dir, without modifying them. It returns a *LockedError if they are
// in use.
func ReadStopped(dir, votesName, logName, snapshotsName string, logger *slog.Logger) (*Stopped, error) {
	if lock := filepath.Join(dir, lockName); InUse(dir) {
		return nil, &LockedError{Path: lock, PID: readPID(lock)}
	}
	top, err1 := newDryRun(dir)
	log, err2 := newDryRun(filepath.Join(dir, logName))
	snapshots, err3 := newDryRun(filepath.Join(dir, snapshotsName))
	if err := cmp.Or(err1, err2, err3, settleBolt(top, votesName)); err != nil {
		return nil, err
	}
	votes, inFile, err := copyBolt(top, votesName)
	if err != nil {
		return nil, err
	}
	s := &Stopped{Log: inFile, Stable: votes}
	if s.Snapshots, err = openFiles(snapshots, logger); err != nil {
		return nil, err
	}
	// The file may be one that the user has opened as a custom store, without
	// locking the directory, so check bbolt's lock on the file too.
	if inFile != nil {
		return s, cmp.Or(probeBolt(filepath.Join(dir, votesName)), checkNotAhead(log, top, votesName))
	}
	s.Segments, err = openSegments(log, segmentSize, false)
	s.Log = s.Segments
	return s, err
}

// Close closes the files.
func (s *Stopped) Close() error {
	if s.Segments == nil {
		return nil
	}
	return s.Segments.Close()
}

// dryRun is a folder that reads a directory on disk, but never modifies it.
// Renames and removals take effect only in memory, and written data is
// discarded.
type dryRun struct {
	disk directory

	mu    sync.Mutex
	names map[string]string // maps each file's current name to its real name on disk
}

// newDryRun returns a dryRun for dir. A missing directory is treated as empty.
func newDryRun(dir string) (*dryRun, error) {
	d := &dryRun{disk: directory{dir: dir}, names: map[string]string{}}
	names, err := d.disk.list()
	for _, name := range names {
		d.names[name] = name
	}
	return d, unlessMissing(err)
}

func (d *dryRun) list() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.names)), nil
}

func (d *dryRun) open(name string) (reader, int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if stored, ok := d.names[name]; ok {
		return d.disk.open(stored)
	}
	return nil, 0, &fs.PathError{Op: "open", Path: d.disk.path(name), Err: fs.ErrNotExist}
}

func (d *dryRun) rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if stored, ok := d.names[from]; ok {
		delete(d.names, from)
		d.names[to] = stored
	}
	return nil
}

func (d *dryRun) remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.names, name)
	return nil
}

func (*dryRun) create(string) (writer, error) { return discard{}, nil }
func (*dryRun) edit(string) (editor, error)   { return discard{}, nil }
func (*dryRun) sync() error                   { return nil }

type discard struct{}

func (discard) Write(p []byte) (int, error)            { return len(p), nil }
func (discard) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }
func (discard) Sync() error                            { return nil }
func (discard) Close() error                           { return nil }
