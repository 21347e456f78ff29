// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// snapshots is the wrapper that a Store puts around a raft.SnapshotStore. If
// the wrapped store returns an error, the wrapper marks the Store as failed,
// and returns the error to raft. That is safe because raft tolerates errors
// from a snapshot store, whereas an error from the log could make it panic.
//
// If a snapshot is damaged, raft may fall back to an older one only if the log
// contains all entries between the two.
type snapshots struct {
	store *Store
	under raft.SnapshotStore

	mu      sync.Mutex // guards the fields below
	damaged []string   // the IDs of the snapshots that were found to be damaged
	usage   Usage      // its Log field is not maintained here
	known   bool       // whether usage.Free is known
}

// GuardSnapshots wraps the given snapshot store and returns the wrapper, which
// must be passed to the same raft as s. It first checks that the log continues
// where the newest snapshot ends.
//
// If the log conflicts with the newest snapshot, or ends before it,
// GuardSnapshots deletes the log. Such a log is left behind if the member
// crashes after installing a snapshot but before deleting its old log.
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
		// The member has crashed in the middle of raft.BootstrapCluster, which
		// stores term 1 first and the first entry afterwards. With a term but
		// no entry, raft would neither bootstrap again nor make progress.
		// Report term 0 instead, so that raft can bootstrap again. Forgetting
		// term 1 is safe, because that term has no leader, vote or
		// acknowledgement.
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

// dropStaleLog deletes the whole log if it does not match the newest snapshot,
// because its entries may then never have been committed. A log matches if it
// contains the snapshot's last entry, with the same index and term. A log that
// begins after that entry is also kept.
func (s *Store) dropStaleLog(under raft.SnapshotStore, metas []*raft.SnapshotMeta) error {
	newest := metas[0]
	if first, last := s.bounds(); last == 0 || first > newest.Index {
		return nil
	}
	var l raft.Log
	if err := s.ReadLog(newest.Index, &l); err != nil && err != raft.ErrLogNotFound || l.Term == newest.Term {
		return err
	}
	// Delete the log only if the snapshot can be opened. If the snapshot is
	// damaged, the log may be the only data left to recover from.
	var err error
	for _, m := range metas {
		if m.Index != newest.Index || m.Term != newest.Term { // the leader may have sent the same snapshot twice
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

// recordSnapshot records that a snapshot is complete, given the position of its
// last entry. It ignores a snapshot that is not newer than the recorded one,
// because raft may finish writing an older snapshot after it has installed a
// newer one.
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

// list returns all snapshots of the wrapped store, including damaged ones, and
// updates the sizes in s.usage.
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

// List returns the snapshots that raft may safely restore, newest first. Raft
// restores the first one that it can open, so List omits the snapshots that are
// known to be damaged. It also omits an older snapshot unless the log contains
// all entries between that snapshot and the newer ones.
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

// covers reports whether replaying the log on top of the older snapshot would
// reach the state of the newer snapshot. The log may be too short for this,
// because compaction keeps only a few of the entries that precede the newest
// snapshot.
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

// has reports whether the log contains an entry with the index and term of p.
func (s *Store) has(p position) bool {
	var l raft.Log
	return s.ReadLog(p.index, &l) == nil && l.Term == p.term
}

// Open opens a snapshot. If the snapshot is damaged, but an older snapshot and
// the log can replace it, Open returns the error without marking the store as
// failed, and raft goes on to try the older snapshot. There is no such fallback
// for a snapshot in the format of a newer release, because that snapshot is
// intact.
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

// Create starts writing a new snapshot.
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

// guardedSink wraps a raft.SnapshotSink, so that any error from it marks the
// store as failed. Raft may call Close or Cancel on the same sink more than
// once, and only the first of those calls is passed on.
type guardedSink struct {
	store *Store
	under raft.SnapshotSink
	end   position
	of    *snapshots
	spare []byte // a buffer that the wrapped sink no longer uses, or nil
	bytes int64  // written so far, and counted in Usage.Partial
	ended bool
	err   error // the result of the first call to Close or Cancel
}

func (k *guardedSink) ID() string { return k.under.ID() }

func (k *guardedSink) callOrFail(op string, f func() error) error {
	return k.store.callOrFail(op, timesOut, f)
}

// Write appends p to the snapshot. It passes a copy of p to the wrapped sink,
// because a call that times out keeps running, and may read its buffer after
// Write has returned.
//
// The buffer of a successful call is reused for the next copy, so that writing
// a snapshot does not produce as much garbage as the snapshot has bytes. This
// is done only for zk's own sinks, because a user's sink may retain what it is
// given.
func (k *guardedSink) Write(p []byte) (n int, err error) {
	p, k.spare = append(k.spare[:0], p...), nil
	if err := k.callOrFail("writing a snapshot", func() error { _, err := k.under.Write(p); return err }); err != nil {
		return 0, err
	}
	if _, own := k.under.(*sink); own {
		k.spare = p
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

// Cancel discards the unfinished snapshot.
func (k *guardedSink) Cancel() error {
	if !k.ended {
		k.of.endPartial(k.bytes, false)
		k.ended, k.err = true, k.callOrFail("dropping a snapshot", k.under.Cancel)
	}
	return k.err
}
