// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io/fs"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// boltWait is how long opening waits for a lock on the file itself, which only
// a foreign tool can hold.
const boltWait = time.Second

// OpenBolt checks and opens the file name in dir, and creates it if it is
// missing. The log is kept in segments in the subdirectory log. A log inside
// the file, as the first releases wrote it, is moved there. If log is "", the
// caller keeps the log elsewhere.
func OpenBolt(dir, name, log string) (*raftboltdb.BoltStore, error) {
	d, tmp := &directory{dir}, name+tmpSuffix // becomes the file when it is complete
	if err := d.remove(tmp); err != nil {
		return nil, err
	}
	have, err := d.readBolt(name, nil)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case log == "":
		return d.bolt(name)
	default:
		if segmented, err := inSegments(have); err != nil {
			return nil, err
		} else if segmented {
			return d.bolt(name)
		} else if err := d.moveLog(name, log); err != nil {
			return nil, err
		}
	}
	if log != "" {
		have.Set(keyLog, checksumValue(keyLog, segmented))
	}
	if err := d.makeBolt(tmp, have); err != nil {
		return nil, err
	}
	if err := d.rename(tmp, name); err != nil {
		return nil, err
	}
	if err := d.sync(); err != nil {
		return nil, err
	}
	return d.bolt(name)
}

// bolt opens a file that is checked. Every fsync is on. The list of free pages
// is not stored, which would be one more write for each change, but found at
// open.
func (d *directory) bolt(name string) (*raftboltdb.BoltStore, error) {
	var s *raftboltdb.BoltStore
	err := Protect(func() (err error) {
		s, err = raftboltdb.New(raftboltdb.Options{
			Path: d.path(name),
			BoltOptions: &bbolt.Options{
				Timeout:        boltWait,
				NoFreelistSync: true,
				FreelistType:   bbolt.FreelistMapType,
			},
		})
		return err
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = &LockedError{Path: d.path(name)}
	}
	return s, err
}

// makeBolt makes a file with the values of another store.
func (d *directory) makeBolt(name string, from raft.StableStore) error {
	b, err := d.bolt(name)
	if err != nil {
		return err
	}
	for _, key := range boltKeys {
		if val, _ := from.Get(key); val != nil && err == nil {
			err = b.Set(key, val)
		}
	}
	return cmp.Or(err, b.Close())
}

// readBolt checks a file and returns its values. It calls each, unless that is
// nil, for the entries of the log in it, in order.
func (d *directory) readBolt(name string, each func(*raft.Log) error) (*raft.InmemStore, error) {
	votes := raft.NewInmemStore()
	r, size, err := d.open(name)
	if err != nil {
		return votes, err
	}
	err = CheckBolt(r, size, func(bucket string, key, val []byte) error {
		if bucket == "conf" {
			return votes.Set(key, val)
		}
		if each == nil {
			return nil
		}
		var l raft.Log
		// A decoding error shows up as a wrong checksum.
		codec.NewDecoderBytes(val, &codec.MsgpackHandle{}).Decode(&l)
		l.Index = binary.BigEndian.Uint64(key)
		return each(&l)
	})
	return votes, cmp.Or(err, r.Close())
}

// moveLog copies the log from the bolt file into segments. It first deletes the
// segments of an interrupted attempt: until keyLog is set, the file has the
// log.
func (d *directory) moveLog(name, log string) error {
	to := &directory{d.path(log)}
	if err := makeDir(to.dir); err != nil {
		return err
	}
	old, err := to.list()
	for _, name := range old {
		if segmentNumber(name) > 0 {
			err = cmp.Or(err, to.remove(name))
		}
	}
	if err != nil {
		return err
	}
	g, err := openSegments(to, segmentSize, true)
	if err != nil {
		return err
	}
	var logs []*raft.Log
	size := 0
	_, err = d.readBolt(name, func(l *raft.Log) error {
		_, err := verifyEntry(l.Index, l)
		logs, size = append(logs, l), size+len(l.Data)
		if size < maxGroupBytes || err != nil {
			return err
		}
		full := logs
		logs, size = nil, 0
		return g.StoreLogs(full)
	})
	if err == nil {
		err = g.StoreLogs(logs)
	}
	return cmp.Or(err, g.Close())
}

// keyLog is set if the log is in segments. A release that does not know the key
// rejects the file as a newer format.
var keyLog, segmented = []byte("Log"), []byte{1}

// inSegments reports whether the log is in segments beside the file that has these values.
func inSegments(votes raft.StableStore) (bool, error) {
	v, _ := votes.Get(keyLog)
	if v == nil {
		return false, nil
	}
	v, err := verifyValue(keyLog, v)
	if err == nil && !bytes.Equal(v, segmented) {
		err = &NewerError{"the log"}
	}
	return true, err
}
