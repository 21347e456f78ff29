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
	"github.com/zk/zk/internal/state"
)

// The checks in this file stop a member from starting if its Storage has
// changed since its last run (P26). Without them, the member would silently
// start without part of its data, because an empty store looks like the store
// of a new member, and an empty log looks like a log that a snapshot has just
// replaced. The checks run before anything is written.

// storageError reports that a member's data is not in the stores that its
// configuration names.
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

// recordIn records which fields of p are set, in a marker in the member's
// directory. checkUnchanged reads the marker at the next start.
func (p *Storage) recordIn(s *raftstore.Store) error {
	if had, err := s.Marker(customName); err != nil || slices.Equal(had, p.fields()) {
		return err
	}
	return s.SetMarker(customName, p.fields())
}

// checkUnchanged returns an error if the Storage p no longer uses a store in
// which the member in dir has data. That happens when the user has cleared, set
// or replaced a field of Storage since the member last ran.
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
		// The field has a custom store, but dir's marker does not list the field.
		// Either the store is new, or the last run used an earlier release, which
		// wrote no marker. Accept the custom store unless the default store in dir
		// has newer data.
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

// defaultEnd returns the position of the newest data in the default store for a
// field of Storage, that is, in zk's own files in dir.
func defaultEnd(dir, field string) (end storeEnd, err error) {
	var files Storage
	if field == "Snapshots" {
		files.Snapshots, err = raftstore.ReadFiles(filepath.Join(dir, snapshotsName))
	} else {
		votes, log, unread := raftstore.CopyBolt(dir, boltName)
		if hasType[*raftstore.CorruptError](unread) { // the file may be a custom store of the same name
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

// unrecordedFields infers which fields of Storage a member used under a release
// that wrote no marker (see recordIn). Only Log can be detected: if the stable
// store's term shows that there has been a leader, but dir contains no log, the
// log must have been in a custom store.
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
	// The default log is empty, which suggests that the log was in a custom
	// store. There is one exception: the earliest releases of zk also left the
	// default log empty just after the member had received a snapshot. The data
	// format of the newest snapshot shows whether such a release wrote this
	// directory.
	snapshots, err := raftstore.ReadFiles(filepath.Join(dir, snapshotsName))
	if err != nil {
		return nil, err
	}
	var in Inspection
	in.list(snapshots) // ignore the error, because newest skips damaged snapshots
	if err := in.newest(snapshots); err != nil || state.KeptLogInBolt(in.Format) {
		return nil, err
	}
	return []string{"Log"}, nil
}

// checkWithoutDir checks the Storage of a member that has no Dir. It logs a
// warning if only some of the stores survive a restart. It returns an error if
// the stable store has survived but the log has not, because the member would
// then have lost its log while appearing to be intact.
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
