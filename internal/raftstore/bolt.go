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

// Votes is the open raft-boltdb file in which a member stores its term, its
// vote and its identity. This package calls it the votes file.
type Votes interface {
	raft.StableStore
	io.Closer
}

// OpenBolt checks and opens the votes file with the given name in dir, and
// creates the file if it is missing.
//
// The log argument is the name of the subdirectory of dir that holds the log's
// segment files. The first releases kept the log inside the votes file, and
// OpenBolt moves such a log into that subdirectory. A caller that keeps the log
// elsewhere passes "", and nothing is moved.
func OpenBolt(dir, name, log string) (Votes, error) { return openVotes(osFiles{}, dir, name, log) }

func openVotes(fsys fileSystem, dir, name, log string) (Votes, error) {
	d, tmp := fsys.folder(dir), name+tmpSuffix // a new file is written as tmp, and renamed when complete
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

// settleBolt cleans up a temporary votes file that an earlier process has left
// behind. Each votes file stores an incarnation number, which grows with each
// start of the member. If the temporary file has a higher number than the
// regular file, the member has already run with the temporary file, so
// settleBolt makes it the regular file. Otherwise settleBolt removes it.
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

// incarnationOf returns the incarnation of the identity that is stored in
// votes, or 0 if there is no valid identity.
func incarnationOf(votes raft.StableStore) uint64 {
	b, _ := votes.Get(keyIdentity)
	b, _ = verifyValue(keyIdentity, b)
	ident, _ := readIdentity(b)
	return ident.Incarnation
}

// makeBolt creates a votes file at path, and copies the values of boltKeys into
// it from another stable store.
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

// readBolt checks a votes file and returns its keys and values as an in-memory
// store. If the file contains a log, readBolt also passes every log entry, in
// order, to the given callback, unless the callback is nil.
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
		// The decoding error is ignored, because such an entry fails its
		// checksum later.
		codec.NewDecoderBytes(val, &codec.MsgpackHandle{}).Decode(&l)
		l.Index = binary.BigEndian.Uint64(key)
		return each(&l)
	})
	return votes, cmp.Or(err, r.Close())
}

// moveLog copies the log from the votes file into segment files. It first
// deletes any segments that an interrupted attempt has left behind. That is
// safe because the votes file holds the authoritative log until keyLog is set
// in it.
func moveLog(fsys fileSystem, dir, name, log string) error {
	// Fail if another program has the votes file open. The caller is about to
	// replace the file, and that program would go on writing to the deleted
	// one.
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

// checkNotAhead checks that existing segment files may be deleted before the
// log is moved out of the votes file. Normally such segments are left over from
// an interrupted move. If they have newer entries than the votes file, however,
// a member has already run with them, and the votes file is an outdated version
// that has reappeared. checkNotAhead then returns an error.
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

// keyLog is a key in the votes file. If the log is kept in segment files, this
// key is set, and the variable segmented is its value. A release that predates
// segments does not know the key, and therefore rejects the file as being in a
// newer format.
var keyLog, segmented = []byte("Log"), []byte{1}

// inSegments reports whether the values of a votes file say that the log is
// kept in segment files, rather than in the votes file itself.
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
