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

	"github.com/zk/zk/internal/busyfile"
	"github.com/zk/zk/internal/codec"
)

// A marker is a list of strings that a member keeps outside its log. It is a value in
// Config.Stable, or a file in Config.Dir, because earlier releases refuse a file of
// votes with a new key.

// Marker returns what SetMarker has stored under a name, or nil.
func (s *Store) Marker(name string) ([]string, error) {
	if s.dir != nil {
		// With stores of the user's, the member may have run without a directory before.
		if _, err := os.Stat(s.dir.path(name)); !s.marksEntries || !errors.Is(err, fs.ErrNotExist) {
			return ReadMarker(s.dir.dir, name)
		}
	}
	return decodeMarker(s.get([]byte(name), s.direct))
}

// ReadMarker is Marker for a directory whose member has not started.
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

// SetMarker replaces a marker durably. Calls for one name must not overlap.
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

// OverwriteMarker is SetMarker for a marker that may be lost. It writes one block in place,
// where a new file costs many. A crash may damage the marker, and Marker then fails.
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

// Listed returns the ids that SetListed has stored, or nil.
func (s *Store) Listed() ([]string, error) {
	ids, err := s.Marker(listedName)
	if err != nil {
		return nil, fmt.Errorf("reading %q, which you may delete: %w", listedName, err)
	}
	return ids, nil
}

// SetListed stores the ids that have been on this member's list of peers.
func (s *Store) SetListed(ids []string) error { return s.SetMarker(listedName, ids) }

const entriesMarker = "custom-log"

// HadEntries reports whether the user's log of the member in dir cannot be empty. The log
// does not show that by itself, because a leader's snapshot empties it.
func HadEntries(dir string) (bool, error) {
	values, err := ReadMarker(dir, entriesMarker)
	return slices.Contains(values, "true"), err
}

// markEntries follows each append, and precedes the deletion of all entries.
func (s *Store) markEntries(has bool) error {
	if !s.marksEntries || has && s.marked {
		return nil
	}
	s.marked = has
	return s.SetMarker(entriesMarker, []string{strconv.FormatBool(has)})
}
