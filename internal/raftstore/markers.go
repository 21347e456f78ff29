// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/zk/zk/internal/platform/busyfile"
	"github.com/zk/zk/internal/util/codec"
)

// A marker is a named list of strings that a member stores outside its log, so
// that it survives a restart. If Config.Dir is set, each marker is a file in
// that directory. It is not a key in the votes file, because each release
// rejects a votes file that has an unknown key, so a new marker would prevent a
// rollback. Without Config.Dir, the marker is a value in Config.Stable.

// Marker returns the values that [Store.SetMarker] has stored under name, or
// nil if there is no such marker.
func (s *Store) Marker(name string) ([]string, error) {
	if s.dir != nil {
		// A member with custom stores may have run without a directory before.
		// If its marker file is missing, fall back to the stable store.
		if _, err := os.Stat(s.dir.path(name)); !s.marksEntries || !errors.Is(err, fs.ErrNotExist) {
			return ReadMarker(s.dir.dir, name)
		}
	}
	return decodeMarker(s.get([]byte(name), s.direct))
}

// ReadMarker is like [Store.Marker], but reads the marker's file from dir
// directly, for use before the member has opened its store.
func ReadMarker(dir, name string) ([]string, error) {
	b, err := busyfile.ReadFile(filepath.Join(dir, name))
	if err == nil {
		b, err = verifyValue([]byte(name), b)
	}
	return decodeMarker(b, err)
}

func decodeMarker(b []byte, err error) (values []string, _ error) {
	if err == errNotFound || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	r := codec.NewReader(b)
	for r.Len() > 0 && r.Err() == nil {
		values = append(values, r.String())
	}
	if err = cmp.Or(err, r.Err()); err != nil {
		return nil, err
	}
	return values, nil
}

// SetMarker durably replaces the values of the named marker. It must not be
// called concurrently for the same name.
func (s *Store) SetMarker(name string, values []string) error {
	if s.dir == nil {
		return s.set([]byte(name), encodeMarker(values), func() {})
	}
	d := s.dir
	tmp, b := name+tmpSuffix, checksumValue([]byte(name), encodeMarker(values))
	if err := d.withDescriptor(func() error { return busyfile.WriteFile(d.path(tmp), b, 0o600) }); err != nil {
		return err
	}
	return adopt(d, tmp, name)
}

// OverwriteMarker is a cheaper form of [Store.SetMarker], for a marker that the
// member can afford to lose. It overwrites the marker's file in place, which
// writes one disk block, whereas creating a new file writes many. A crash
// during the write may damage the marker, and [Store.Marker] then returns an
// error.
func (s *Store) OverwriteMarker(name string, values []string) error {
	if s.dir == nil {
		return s.SetMarker(name, values)
	}
	b := checksumValue([]byte(name), encodeMarker(values))
	return s.call("writing a note", givesUp, func() error {
		if info, err := os.Stat(s.dir.path(name)); err != nil || info.Size() != int64(len(b)) {
			return s.SetMarker(name, values)
		}
		f, err := busyfile.OpenFile(s.dir.path(name), os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.Write(b)
		return errors.Join(err, f.Sync(), f.Close())
	})
}

func encodeMarker(values []string) (b []byte) {
	for _, v := range values {
		b = codec.AppendString(b, v)
	}
	return b
}

const listedName = "listed"

// Listed returns the member IDs that [Store.SetListed] has stored, or nil if
// there are none.
func (s *Store) Listed() ([]string, error) {
	ids, err := s.Marker(listedName)
	if err != nil {
		return nil, fmt.Errorf("reading %q, which you may delete: %w", listedName, err)
	}
	return ids, nil
}

// SetListed stores the IDs of the members that are, or have been, in this
// member's list of peers.
func (s *Store) SetListed(ids []string) error { return s.SetMarker(listedName, ids) }

const entriesMarker = "custom-log"

// HadEntries reports whether a marker in dir says that the member's custom log
// store must contain entries. If it returns true and the log is empty, the log
// has been lost. The marker is needed because a log can also be empty for a
// good reason: installing a snapshot from the leader empties it.
func HadEntries(dir string) (bool, error) {
	values, err := ReadMarker(dir, entriesMarker)
	return slices.Contains(values, "true"), err
}

// markEntries records whether the log has entries, in the marker that
// HadEntries reads. The marker must never say that an empty log has entries.
// Callers therefore pass true only after an append, and pass false before they
// delete all entries.
func (s *Store) markEntries(has bool) error {
	if !s.marksEntries || has && s.marked {
		return nil
	}
	s.marked = has
	return s.SetMarker(entriesMarker, []string{strconv.FormatBool(has)})
}
