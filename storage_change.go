// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/zk/zk/internal/raftstore"
)

// An empty store looks like that of a new member, and an empty log like one that a
// snapshot has just replaced. So a member whose Storage has changed would start without
// a part of its data. The checks in this file refuse that before anything is written (P26).

// storageError says why a member's data is not where it is looked for.
type storageError string

func (e storageError) Error() string { return string(e) }

func changedStorage(field, how string) error {
	return storageError("Storage." + field + " was " + how + " since this member last ran, which would lose data: " +
		"undo that. To move, start one member at a time with an empty Dir and empty stores, and let it catch up. " +
		"Move an ensemble of one with Backup and Restore")
}

// fields returns the names of the fields that are set.
func (p *Storage) fields() (names []string) {
	if p.Log != nil {
		names = append(names, "Log")
	}
	if p.Stable != nil {
		names = append(names, "Stable")
	}
	if p.Snapshots != nil {
		names = append(names, "Snapshots")
	}
	return names
}

// recordIn notes in the member's directory which fields are set.
func (p *Storage) recordIn(s *raftstore.Store) error {
	if had, err := s.Marker(customName); err != nil || slices.Equal(had, p.fields()) {
		return err
	}
	return s.SetMarker(customName, p.fields())
}

// checkUnchanged fails if the member in dir has data in a store that p leaves out or replaces.
func (p *Storage) checkUnchanged(dir string) error {
	had, err := raftstore.ReadMarker(dir, customName)
	if err == nil && had == nil && p.Log == nil {
		had, err = unrecordedFields(dir)
	}
	if err != nil {
		return err
	}
	for _, field := range had {
		if !slices.Contains(p.fields(), field) {
			return changedStorage(field, "removed")
		}
	}
	for _, field := range p.fields() {
		if slices.Contains(had, field) {
			continue
		}
		// The store need not be new, because earlier releases kept no record.
		end, err := p.end(field)
		if err != nil {
			return err
		}
		replaced, err := defaultEnd(dir, field)
		if err != nil && end == (storeEnd{}) {
			return err
		}
		if cmp.Or(cmp.Compare(end.term, replaced.term), cmp.Compare(end.index, replaced.index)) < 0 {
			return changedStorage(field, "added")
		}
	}
	if used, err := raftstore.HadEntries(dir); !used || p.Log == nil {
		return err
	}
	if end, err := p.end("Log"); err != nil || end.index > 0 {
		return err
	}
	return changedStorage("Log", "emptied or replaced")
}

// defaultEnd returns the end of a field's default store in dir.
func defaultEnd(dir, field string) (end storeEnd, err error) {
	var files Storage
	if field == "Snapshots" {
		files.Snapshots, err = raftstore.ReadFiles(filepath.Join(dir, snapshotsName))
	} else {
		votes, log, unread := raftstore.CopyBolt(dir, boltName)
		if hasType[*raftstore.CorruptError](unread) { // a store of the user's may have that name
			unread = fs.ErrNotExist
		}
		files.Stable, files.Log, err = votes, log, unread
		if field == "Log" && log == nil {
			files.Log, err = raftstore.CopySegments(filepath.Join(dir, logName))
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return end, nil
	case err != nil:
		return end, err
	}
	return files.end(field)
}

// lastBoltFormat is the newest data format of the releases that kept the log with the votes.
const lastBoltFormat = 2

// unrecordedFields returns Log if a release without recordIn has run in dir with that
// field. Its votes then have the term of a leader, but no log in or beside them.
func unrecordedFields(dir string) ([]string, error) {
	votes, log, err := raftstore.CopyBolt(dir, boltName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if log == nil {
		return nil, err
	}
	last, _ := log.LastIndex()
	if term, err := raftstore.StoredTerm(votes); last > 0 || term < 2 {
		return nil, err
	}
	// A member of the first releases looks the same just after it has received a snapshot.
	snapshots, err := raftstore.ReadFiles(filepath.Join(dir, snapshotsName))
	if err != nil {
		return nil, err
	}
	var in Inspection
	in.list(snapshots) // a damaged one is passed over
	if err := in.newest(snapshots); err != nil || in.Format > 0 && in.Format <= lastBoltFormat {
		return nil, err
	}
	return []string{"Log"}, nil
}

// checkWithoutDir warns if only some stores outlive the member. It fails if the votes
// have outlived the log, because the member would pass for one that has lost nothing.
func (p *Storage) checkWithoutDir(logger *slog.Logger) error {
	if p.Log == nil && p.Stable != nil {
		if term, err := raftstore.StoredTerm(p.Stable); err != nil || term >= 2 {
			return cmp.Or[error](err, storageError("Storage.Stable belongs to a member whose log is missing: "+
				"set the Dir or Storage.Log that it had. If the log was in memory, start with empty stores"))
		}
	}
	switch {
	case p.fields() == nil:
	case p.Log == nil || p.Stable == nil:
		logger.Warn("this member cannot restart from its Storage: set Dir, or both Storage.Log and Storage.Stable")
	case p.Snapshots == nil:
		logger.Warn("snapshots are only in memory, so the log is never compacted: set Dir or Storage.Snapshots")
	}
	return nil
}
