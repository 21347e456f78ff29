// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
)

// keySnapshot has the name and the file of the snapshot that the log follows. See KeepLog.
var keySnapshot = []byte("Snapshot")

// KeepLog is for a durable log without a durable store of snapshots. It returns one in
// memory, to be passed to GuardSnapshots. The log is then never compacted. Only a
// leader's snapshot can replace it, so that one is saved in the stable store.
func (s *Store) KeepLog() (*Files, error) {
	s.keepsLog = true
	return s.savedSnapshot()
}

// CopySavedSnapshot is for a member that has run with KeepLog, and now has a store of
// snapshots. If that is empty, it gets the one that the log follows.
func (s *Store) CopySavedSnapshot(to raft.SnapshotStore) error {
	if has, err := to.List(); err != nil || len(has) > 0 {
		return err
	}
	saved, err := s.savedSnapshot()
	if err != nil {
		return err
	}
	list, err := saved.List()
	if err != nil || len(list) == 0 {
		return err
	}
	m, data, err := saved.Open(list[0].ID)
	if err != nil {
		return err
	}
	defer data.Close()
	_, peers := raft.NewInmemTransport("x") // raft's stores encode addresses with it
	sink, err := to.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, peers)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, data); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// savedSnapshot returns a store in memory, with the snapshot of saveReceived if there is one.
func (s *Store) savedSnapshot() (*Files, error) {
	files := map[string][]byte{}
	switch b, err := s.get(keySnapshot, s.direct); {
	case err == nil:
		r := codec.NewReader(b)
		name := r.String()
		files[name] = b[len(b)-r.Len():]
	case err != errNotFound:
		return nil, err
	}
	return openFiles(&memory{files: files}, s.logger)
}

// saveReceived makes a snapshot in memory durable, unless the log or a newer one has it all.
func (s *Store) saveReceived(id string, end position) error {
	if s.has(end) || end.index <= s.Covered() {
		return s.Flushed(end.index)
	}
	r, size, err := s.files.open(id)
	if err != nil {
		return err
	}
	defer r.Close()
	name := codec.AppendString(nil, id)
	b := append(name, make([]byte, size)...)
	if _, err := r.ReadAt(b[len(name):], 0); err != nil {
		return err
	}
	return s.set(keySnapshot, b, func() {})
}
