// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/platform/busyfile"
)

// The functions in this file read a member's directory without modifying it,
// and work even while the member is running. They copy the votes and the log
// into memory. Snapshot files are read in place, because they never change. A
// copy that is made while the member is writing can appear to be damaged, but
// succeeds if it is repeated a moment later.

// CopyBolt reads the votes file with the given name in dir into memory. It also
// returns the log if that is stored inside the file. If the log is kept in
// segment files, log is nil.
func CopyBolt(dir, name string) (votes, log *raft.InmemStore, err error) {
	return copyBolt(&directory{dir: dir}, name)
}

func copyBolt(d folder, name string) (votes, log *raft.InmemStore, err error) {
	log = raft.NewInmemStore()
	votes, err = readBolt(d, name, log.StoreLog)
	if err != nil {
		return nil, nil, err
	}
	if segmented, err := inSegments(votes); segmented {
		return votes, nil, err
	}
	return votes, log, nil
}

// IsSegment reports whether the last element of path is the name of a log
// segment file.
func IsSegment(path string) bool { return segmentNumber(filepath.Base(path)) > 0 }

// CopySegments copies a log into memory and opens the copy. path is either the
// log's directory or a single segment file.
func CopySegments(path string) (*Segments, error) {
	d, only := &directory{dir: path}, ""
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.IsDir() {
		d.dir, only = filepath.Split(path)
	}
	names, err := d.list()
	if err != nil {
		return nil, err
	}
	c := &memory{files: map[string][]byte{}}
	for _, name := range names {
		if segmentNumber(name) == 0 || only != "" && name != only {
			continue
		}
		b, err := busyfile.ReadFile(d.path(name))
		if err != nil {
			return nil, err
		}
		if only != "" && len(b) >= headSize && isHead(b, b[:keySize], nil) {
			// Clear sealFollowed in the copy, so that the next segment is not
			// reported as missing.
			putHead(b, b[:keySize], binary.BigEndian.Uint32(b[keySize:])&^sealFollowed, nil)
		}
		c.files[name] = b
	}
	if len(c.files) == 0 {
		return nil, &fs.PathError{Op: "read the log", Path: path, Err: fs.ErrNotExist}
	}
	return openSegments(c, segmentSize, false)
}

// ReadFiles opens the snapshots in dir for reading only. A missing directory is
// treated as an empty store.
func ReadFiles(dir string) (*Files, error) {
	d := &directory{dir: dir}
	_, err := d.list()
	if errors.Is(err, fs.ErrNotExist) {
		return NewMemory(nil), nil
	}
	return &Files{folder: d}, err
}

// ErrNoSnapshot is returned by [ReadFile] for a file that does not end with the
// trailer of a snapshot.
var ErrNoSnapshot = errors.New("no snapshot")

// ReadFile verifies the snapshot file at path, which may have any name. It
// returns the snapshot's metadata, and a reader for the data that the state
// machine wrote.
func ReadFile(path string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r, size, err := (&directory{}).open(path)
	if err != nil {
		return nil, nil, err
	}
	var end [len(tailMagic) - 1]byte
	if n, _ := r.ReadAt(end[:], size-int64(len(tailMagic))); n < len(end) || string(end[:]) != tailMagic[:len(end)] {
		return nil, nil, errors.Join(ErrNoSnapshot, r.Close())
	}
	m, err := readWhole(r, size)
	if err != nil {
		return nil, nil, errors.Join(err, r.Close())
	}
	return &m, struct {
		io.Reader
		io.Closer
	}{bufio.NewReader(io.NewSectionReader(r, 0, m.Size)), r}, nil
}

// CopyVotes returns a substitute stable store for opening a log that was copied
// without its votes file. The store has the highest possible term, so that
// [Open] does not reject any entry for being newer than the current term.
func CopyVotes() raft.StableStore {
	s := raft.NewInmemStore()
	s.Set(keyTerm, checksumValue(keyTerm, []byte{0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}))
	return s
}
