// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// snapshots wraps a raft.SnapshotStore. An error fails the store and is also
// returned, which raft tolerates here. An older snapshot replaces a damaged one
// only if the log covers the difference.
type snapshots struct {
	store *Store
	under raft.SnapshotStore

	mu      sync.Mutex // guards the fields below
	damaged []string   // ids
	usage   Usage      // without Log
	known   bool       // usage.Free is known
}

// GuardSnapshots returns a store of snapshots for the same raft, on top of
// under, after it has checked that the log continues the newest one. A log that
// conflicts with it, or ends before it, is deleted: a crash has come between the
// installation of the snapshot and the deletion of the log.
func (s *Store) GuardSnapshots(under raft.SnapshotStore) (raft.SnapshotStore, error) {
	if f, ok := under.(*Files); ok {
		s.files = f.folder
	}
	var metas []*raft.SnapshotMeta
	if err := s.direct("", func() (err error) { metas, err = under.List(); return err }); err != nil {
		return nil, fmt.Errorf("listing the snapshots: %w", err)
	}
	var newest uint64
	if len(metas) > 0 {
		newest = metas[0].Index
	}
	first, last := s.bounds()
	switch {
	case first > newest+1:
		return nil, &CorruptError{Reason: fmt.Sprintf("the log begins at %d, and the newest snapshot ends at %d",
			first, newest)}
	case len(metas) > 0 && s.term < metas[0].Term:
		return nil, &CorruptError{Reason: fmt.Sprintf("the current term %d is older than the newest snapshot's, %d",
			s.term, metas[0].Term)}
	case len(metas) == 0 && last == 0 && s.term == 1 && !s.voted:
		// raft.BootstrapCluster stores term 1 and then the first entry. After a
		// crash in between, raft would neither bootstrap again nor make
		// progress. Term 1 has no leader, vote or acknowledgement, so it is
		// safe to forget.
		s.term = 0
	}
	if len(metas) > 0 {
		s.recordSnapshot(position{metas[0].Index, metas[0].Term})
		for _, m := range metas {
			if m.Index+1 == first {
				s.before = position{m.Index, m.Term}
			}
		}
		if err := s.dropStaleLog(under, metas); err != nil {
			return nil, err
		}
	}
	s.snapshots = &snapshots{store: s, under: under}
	s.snapshots.noteSizes(metas)
	return s.snapshots, nil
}

// dropStaleLog deletes a log that begins before the end of the newest snapshot,
// and does not have its last entry. Such entries may never have been committed.
func (s *Store) dropStaleLog(under raft.SnapshotStore, metas []*raft.SnapshotMeta) error {
	newest := metas[0]
	if first, last := s.bounds(); last == 0 || first > newest.Index {
		return nil
	}
	var l raft.Log
	if err := s.ReadLog(newest.Index, &l); err != nil && err != raft.ErrLogNotFound || l.Term == newest.Term {
		return err
	}
	// Beside a damaged snapshot the log may be all that is left to recover from.
	var err error
	for _, m := range metas {
		if m.Index != newest.Index || m.Term != newest.Term { // it may have been sent twice
			break
		}
		if err = s.direct("", func() error {
			_, data, err := under.Open(m.ID)
			if err != nil {
				return err
			}
			return data.Close()
		}); err == nil {
			return s.clear()
		}
	}
	return fmt.Errorf("opening snapshot %s: %w", newest.ID, err)
}

// recordSnapshot records a complete snapshot. It ignores an older one, which
// raft may finish after it has installed a newer one.
func (s *Store) recordSnapshot(end position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if end.index <= s.covered.index {
		return
	}
	s.covered = end
	if s.last == 0 {
		s.before = end
	}
}

// list lists all snapshots, and notes their sizes.
func (s *snapshots) list() (metas []*raft.SnapshotMeta, err error) {
	err = s.store.callOrFail("listing the snapshots", unlimited, func() (err error) {
		metas, err = s.under.List()
		return err
	})
	if err == nil {
		s.noteSizes(metas)
	}
	return metas, err
}

func (s *snapshots) isDamaged(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.damaged, id)
}

// List omits damaged snapshots, and older ones that the log does not connect to
// the newer, because raft restores the first that it can open.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.list()
	if err != nil {
		return nil, err
	}
	usable := metas[:0:0]
	for i, m := range metas {
		if i > 0 && !s.store.covers(metas[i-1], m) {
			break
		}
		if !s.isDamaged(m.ID) {
			usable = append(usable, m)
		}
	}
	return usable, nil
}

// covers reports whether the log leads from an older snapshot to a newer one.
// It keeps only a few entries from before the newest.
func (s *Store) covers(newer, older *raft.SnapshotMeta) bool {
	if newer.Index == older.Index {
		return newer.Term == older.Term
	}
	first, last := s.bounds()
	if last == 0 || first > older.Index+1 || last < newer.Index {
		return false
	}
	return s.has(position{newer.Index, newer.Term})
}

// has reports whether an entry is in the log.
func (s *Store) has(p position) bool {
	var l raft.Log
	return s.ReadLog(p.index, &l) == nil && l.Term == p.term
}

// Open opens a snapshot. If it is damaged and an older one can replace it, the
// error does not fail the store, so raft tries that one. A snapshot in a newer
// format is intact, and is never replaced.
func (s *snapshots) Open(id string) (meta *raft.SnapshotMeta, data io.ReadCloser, err error) {
	err = s.store.call("opening a snapshot", unlimited, func() (err error) {
		meta, data, err = s.under.Open(id)
		return err
	})
	if err == nil {
		return meta, data, nil
	}
	err = fmt.Errorf("opening snapshot %s: %w", id, err)
	if errors.Is(err, ErrClosed) || errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	if _, newer := errors.AsType[*NewerError](err); newer {
		return nil, nil, s.store.fail(err)
	}
	metas, listErr := s.List()
	if listErr != nil {
		return nil, nil, listErr
	}
	if len(metas) == 0 || metas[len(metas)-1].ID == id {
		return nil, nil, s.store.fail(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.damaged = append(s.damaged, id)
	s.store.logger.Warn("skipping a damaged snapshot: an older one and the log cover it", "err", err)
	return nil, nil, err
}

// Create begins a snapshot.
func (s *snapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	var k raft.SnapshotSink
	err := s.store.callOrFail("beginning a snapshot", timesOut, func() (err error) {
		k, err = s.under.Create(v, index, term, c, cIndex, t)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &guardedSink{store: s.store, of: s, under: k, end: position{index, term}}, nil
}

// guardedSink is a sink whose errors are fatal. Raft closes or cancels a sink more
// than once, and only the first of those calls is passed on.
type guardedSink struct {
	store *Store
	under raft.SnapshotSink
	end   position
	of    *snapshots
	bytes int64 // that count as Usage.Partial
	ended bool
	err   error // of the call that has ended it
}

func (k *guardedSink) ID() string { return k.under.ID() }

func (k *guardedSink) callOrFail(op string, f func() error) error {
	return k.store.callOrFail(op, timesOut, f)
}

// Write appends a copy of p: a call that is given up on may still read it.
func (k *guardedSink) Write(p []byte) (n int, err error) {
	p = bytes.Clone(p)
	if err := k.callOrFail("writing a snapshot", func() error { _, err := k.under.Write(p); return err }); err != nil {
		return 0, err
	}
	k.bytes += int64(len(p))
	k.of.addPartial(int64(len(p)))
	return len(p), nil
}

// Close completes the snapshot.
func (k *guardedSink) Close() error {
	if k.ended {
		return k.err
	}
	k.ended, k.err = true, k.callOrFail("completing a snapshot", k.under.Close)
	if k.err == nil && k.store.keepsLog {
		k.err = k.store.saveReceived(k.ID(), k.end)
	}
	if k.err == nil {
		k.store.recordSnapshot(k.end)
	}
	k.of.endPartial(k.bytes, k.err == nil)
	return k.err
}

// Cancel drops the snapshot.
func (k *guardedSink) Cancel() error {
	if !k.ended {
		k.of.endPartial(k.bytes, false)
		k.ended, k.err = true, k.callOrFail("dropping a snapshot", k.under.Cancel)
	}
	return k.err
}
