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

	"github.com/zk/zk/internal/busyfile"
)

// These functions read a member's directory without writing to it, even while
// the member runs. Votes and log are copied into memory, and snapshots never
// change. A copy made during a write can look damaged, and succeeds a moment
// later.

// CopyBolt reads a file of votes. log is nil if the log is in segments.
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

// IsSegment reports whether a file has the name of a segment of a log.
func IsSegment(path string) bool { return segmentNumber(filepath.Base(path)) > 0 }

// CopySegments opens a copy, in memory, of the log in a directory, or of a
// single segment.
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
			putHead(b, b[:keySize], binary.BigEndian.Uint32(b[keySize:])&^sealFollowed, nil) // read only this segment
		}
		c.files[name] = b
	}
	if len(c.files) == 0 {
		return nil, &fs.PathError{Op: "read the log", Path: path, Err: fs.ErrNotExist}
	}
	return openSegments(c, segmentSize, false)
}

// ReadFiles opens the snapshots in a directory, only for reading. The directory
// may be missing.
func ReadFiles(dir string) (*Files, error) {
	d := &directory{dir: dir}
	_, err := d.list()
	if errors.Is(err, fs.ErrNotExist) {
		return NewMemory(nil), nil
	}
	return &Files{folder: d}, err
}

// ErrNoSnapshot is ReadFile's error for a file that does not end like a
// snapshot.
var ErrNoSnapshot = errors.New("no snapshot")

// ReadFile checks a file with a snapshot, whatever its name is, and opens what
// the state machine has written.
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

// CopyVotes returns a stable store for a log that was copied without its votes.
// It has the highest term, so that every entry passes the check.
func CopyVotes() raft.StableStore {
	s := raft.NewInmemStore()
	s.Set(keyTerm, checksumValue(keyTerm, []byte{0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}))
	return s
}
