// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// Votes is the file with a member's term, vote and identity.
type Votes interface {
	raft.StableStore
	io.Closer
}

// OpenBolt checks and opens the file name in dir, and creates it if it is
// missing. The log is kept in segments in the subdirectory log. A log inside
// the file, as the first releases wrote it, is moved there. If log is "", the
// caller keeps the log elsewhere.
func OpenBolt(dir, name, log string) (Votes, error) { return openVotes(osFiles{}, dir, name, log) }

func openVotes(fsys fileSystem, dir, name, log string) (Votes, error) {
	d, tmp := fsys.folder(dir), name+tmpSuffix // becomes the file when it is complete
	if err := d.sync(); err != nil {
		return nil, err
	}
	if err := settleBolt(d, name); err != nil {
		return nil, err
	}
	have, err := readBolt(d, name, nil)
	ready := err == nil
	if ready && log != "" {
		if ready, err = inSegments(have); err == nil && !ready {
			err = moveLog(fsys, dir, name, log)
		}
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	switch {
	case err != nil:
	case ready:
		err = syncFile(d, name)
	default:
		if log != "" {
			have.Set(keyLog, checksumValue(keyLog, segmented))
		}
		if err = makeBolt(fsys, filepath.Join(dir, tmp), have); err == nil {
			err = adopt(d, tmp, name)
		}
	}
	if err != nil {
		return nil, err
	}
	return fsys.bolt(filepath.Join(dir, name))
}

// settleBolt adopts the temporary file if a member has run on it, which shows in
// its count of starts. Otherwise it removes that file.
func settleBolt(d folder, name string) error {
	tmp := name + tmpSuffix
	left, err := readBolt(d, tmp, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return err
	}
	if err == nil {
		have, err := readBolt(d, name, nil)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if incarnationOf(left) > incarnationOf(have) {
			return adopt(d, tmp, name)
		}
	}
	return d.remove(tmp)
}

// incarnationOf returns the incarnation that is among the values, or 0.
func incarnationOf(votes raft.StableStore) uint64 {
	b, _ := votes.Get(keyIdentity)
	b, _ = verifyValue(keyIdentity, b)
	ident, _ := readIdentity(b)
	return ident.Incarnation
}

// makeBolt makes a file with the values of another store.
func makeBolt(fsys fileSystem, path string, from raft.StableStore) error {
	b, err := fsys.bolt(path)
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
func readBolt(d folder, name string, each func(*raft.Log) error) (*raft.InmemStore, error) {
	votes := raft.NewInmemStore()
	r, size, err := d.open(name)
	if err != nil {
		return votes, err
	}
	err = CheckBolt(r, size, func(bucket string, key, val []byte) error {
		if bucket == votesBucket {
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
func moveLog(fsys fileSystem, dir, name, log string) error {
	// The file is replaced next. A program that has it open would write to a deleted file.
	if err := fsys.probe(filepath.Join(dir, name)); err != nil {
		return err
	}
	d := fsys.folder(dir)
	to, err := makeDir(fsys, filepath.Join(dir, log))
	if err != nil {
		return err
	}
	if err := checkNotAhead(to, d, name); err != nil {
		return err
	}
	old, err := to.list()
	for _, name := range old {
		if segmentNumber(strings.TrimSuffix(name, tmpSuffix)) > 0 {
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
	_, err = readBolt(d, name, func(l *raft.Log) error {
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

// checkNotAhead fails if the segments in log go beyond the log in the bolt file.
// Then they are no interrupted copy: a member has run on them, and the file is an
// older one that has come back.
func checkNotAhead(log, d folder, name string) error {
	g, err := openSegments(log, segmentSize, false)
	if _, incomplete := errors.AsType[*CorruptError](err); incomplete {
		return nil
	}
	if err != nil {
		return err
	}
	var have, moved raft.Log
	if last, _ := g.LastIndex(); last > 0 {
		err = g.GetLog(last, &moved)
	}
	if err = cmp.Or(err, g.Close()); err != nil {
		return err
	}
	if _, err := readBolt(d, name, func(l *raft.Log) error {
		have = *l
		_, err := verifyEntry(l.Index, l)
		return err
	}); err != nil {
		return err
	}
	if cmp.Or(cmp.Compare(moved.Term, have.Term), cmp.Compare(moved.Index, have.Index)) > 0 {
		return corruptFile("%s is older than the log's segments, which reach to entry %d", name, moved.Index)
	}
	return nil
}

// keyLog is set if the log is in segments. A release that does not know the key
// rejects the file as a newer format.
var keyLog, segmented = []byte("Log"), []byte{1}

// inSegments reports whether the log is in segments beside the file that has
// these values.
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
