// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/util/codec"
)

// keySnapshot is the key in the stable store under which a member that uses
// Store.KeepLog saves the snapshot that precedes its log. The value consists of
// the snapshot's file name and the file's contents.
var keySnapshot = []byte("Snapshot")

// KeepLog prepares the store for a member that has a durable log but no durable
// snapshot store. It returns an in-memory snapshot store, which the caller must
// pass to [Store.GuardSnapshots].
//
// With KeepLog, the snapshots that the member takes itself do not survive a
// restart, so its log is never compacted. The log can only be replaced by a
// snapshot from the leader, and such a snapshot is saved in the stable store.
func (s *Store) KeepLog() (*Files, error) {
	s.keepsLog = true
	return s.savedSnapshot()
}

// CopySavedSnapshot migrates a member that used to run with [Store.KeepLog],
// and that now has a durable snapshot store. With KeepLog, the snapshot that
// precedes the log was saved in the stable store. CopySavedSnapshot copies that
// snapshot to the given snapshot store, provided that the snapshot store is
// empty.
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
	_, peers := raft.NewInmemTransport("x") // raft's snapshot stores need a transport to encode addresses
	sink, err := to.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, peers)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, data); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// savedSnapshot returns an in-memory snapshot store. It contains the snapshot
// that saveReceived has saved in the stable store, if there is one.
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

// saveReceived makes the in-memory snapshot with the given ID durable by saving
// it in the stable store. The end argument is the position of the snapshot's
// last entry. If the log or a newer snapshot already covers that entry, there
// is no need to save the snapshot. saveReceived then only waits until the log
// is flushed up to that entry.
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
