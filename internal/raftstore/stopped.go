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

// Stopped has the stores of a member that has stopped, as its next start would find
// them. Nothing that is done to them reaches the disk.
type Stopped struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots *Files
	Segments  *Segments // nil if Log is that in the file of votes
}

// ReadStopped opens the stores with these names in dir. It returns a *LockedError if
// they are in use.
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
	if inFile != nil { // it may be a store of the user's, which takes no lock of ours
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

// dryRun is a directory that stays as it is. It renames and removes files only in
// memory, and discards what is written.
type dryRun struct {
	disk directory

	mu    sync.Mutex
	names map[string]string // to those on the disk
}

// newDryRun takes a missing directory for an empty one.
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
