// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/busyfile"
	"github.com/zk/zk/internal/raftstore"
)

// Storage lets a member keep its state in stores that you provide, instead of
// in files under [Config.Dir]. [The manual] has an example, and
// zktest.TestStorage checks that your stores meet the requirements.
//
// Whatever a call to a store has written must survive a crash once the call
// returns. A store need not check what it reads, because the member adds a
// checksum to every entry, vote and value. The stores must be used by only one
// member at a time. Close them after you have closed the member.
//
// You can leave any field of Storage nil. The member then keeps that part of
// its state in files in Config.Dir, or in memory if there is no Dir.
//
// A member without a Dir should set all three fields, and Open logs a warning
// if it sets only some. Such a member needs both Log and Stable in order to
// restart from its Storage. It also needs Snapshots in order to compact its
// log.
//
// A member that has a Dir must keep using the stores with which it first
// started. If you later set a field of Storage that was nil, or clear one that
// was set, Open fails with [ErrBadArguments]. Open fails in the same way if the
// Log store has lost its entries. The error's message explains how to move the
// data.
//
// The first error from a store stops the member. The member also stops if a
// call to Log, to Stable or to a snapshot's sink takes longer than
// [Config.DiskTimeout].
//
// [The manual]: https://github.com/zk/zk/blob/main/docs/plugging.md
type Storage struct {
	// Log stores the entries of the Raft log. The store may retain an entry's
	// byte slices without copying them, and must not modify them. It must allow
	// GetLog to be called concurrently with writes.
	//
	// The store must preserve each entry's Index, Term, Type, Data and
	// Extensions. The member verifies that these fields are preserved for the
	// first entries that it writes.
	Log raft.LogStore

	// Stable stores the Raft term, the vote and the member's identity. The data
	// in Stable and the data in Log belong together, and neither is usable
	// without the other. When it is asked for a missing key, Stable must return
	// an empty value, or an error whose text is "not found".
	//
	// If neither Dir nor Snapshots is set, one of the values in Stable may be a
	// whole snapshot that a leader has sent.
	Stable raft.StableStore

	// Snapshots stores snapshots of the whole state. The store must retain at
	// least the two newest snapshots, and its List method must return the
	// newest first.
	//
	// The member writes each snapshot to a raft.SnapshotSink that the store
	// creates. The snapshot is complete once the member has closed that sink.
	// The member calls either Close or Cancel on a sink, never both, and at
	// most once.
	//
	// The store may also have these optional methods:
	//
	//   - Room(bytes int64) error: the member calls Room before each snapshot,
	//     to ask whether a snapshot of about that size fits. If Room returns an
	//     error, the member postpones the snapshot.
	//   - Free() (bytes int64, known bool): Free reports the store's free
	//     space. The member assumes that the log and the snapshots share this
	//     space, and keeps it from running out (see Config.MaxDataBytes).
	//   - Prune() error: Prune must remove all snapshots but the newest. The
	//     member calls Prune when space is short, but only if the store also
	//     has a Free method.
	Snapshots raft.SnapshotStore
}

type storeConfig struct {
	ID        string
	Dir       string
	Storage   Storage
	Timeout   time.Duration // the limit for one call to a store
	Discovers bool          // the member finds the others by discovery, and has no list of them
	Listed    bool          // Config.Peers names the member
	Logger    *slog.Logger
	Fail      func(error)         // called once, with the first error after openStore has returned
	Wrote     func(time.Duration) // called with the duration of each write to the log or stable store
	Read      func(*raft.Log)     // called with each entry of the log, in order, before openStore returns
}

// openStore locks the member's directory, opens and checks its stores, and
// increments its incarnation, which counts the member's starts.
func openStore(cfg storeConfig) (_ *ensemble.Store, err error) {
	var opened releases
	defer func() {
		if err != nil {
			err = storeError(cfg.Dir, errors.Join(err, opened.release()))
		}
	}()
	parts, dir := cfg.Storage, busyfile.Abs(cfg.Dir)
	if _, volatile := parts.Snapshots.(*raft.InmemSnapshotStore); volatile {
		cfg.Logger.Warn("Storage.Snapshots is only in memory, so a restart loses the data: leave it nil")
	}
	if dir == "" {
		if err := parts.checkWithoutDir(cfg.Logger); err != nil {
			return nil, err
		}
		parts.inMemory(cfg.Logger)
	} else {
		lock, err := raftstore.LockDir(dir)
		if err != nil {
			return nil, err
		}
		opened = append(opened, lock.Close)
		if err := parts.checkUnchanged(dir); err != nil {
			return nil, err
		}
		if err := parts.inDir(dir, cfg.Logger, &opened); err != nil {
			return nil, err
		}
	}
	s, err := raftstore.Open(raftstore.Config{
		Log: parts.Log, Stable: parts.Stable, Dir: dir, Fail: cfg.Fail, Wrote: cfg.Wrote, Read: cfg.Read,
		Release: opened.release, Logger: cfg.Logger, Rename: cfg.Listed, Timeout: cfg.Timeout,
		CustomLog: cfg.Storage.Log != nil,
	})
	switch {
	case err != nil || cfg.Storage.Log == nil:
	case dir == "" && cfg.Storage.Snapshots == nil:
		parts.Snapshots, err = s.KeepLog()
	case cfg.Storage.Stable != nil:
		err = raftstore.Protect(func() error { return s.CopySavedSnapshot(parts.Snapshots) })
	}
	if err != nil {
		return nil, err
	}
	snapshots, err := s.GuardSnapshots(parts.Snapshots)
	if err != nil {
		return nil, err
	}
	who, err := s.Boot(cfg.ID)
	if err == nil && cfg.Discovers {
		who, err = s.Renew(who)
	}
	if err == nil && dir != "" {
		err = cfg.Storage.recordIn(s)
	}
	if err != nil {
		return nil, err
	}
	room := func(int64) error { return nil }
	if r, ok := parts.Snapshots.(interface{ Room(bytes int64) error }); ok {
		room = func(bytes int64) error { return raftstore.Protect(func() error { return r.Room(bytes) }) }
	}
	return &ensemble.Store{
		Store: s, Snapshots: snapshots, Room: room, ID: who.ID, StorageID: who.Storage, Incarnation: who.Incarnation,
		InMemory: cfg.Dir == "" && cfg.Storage.Log == nil && cfg.Storage.Snapshots == nil,
	}, nil
}

// inMemory sets each nil field to an in-memory store.
func (p *Storage) inMemory(logger *slog.Logger) {
	both := raft.NewInmemStore()
	if p.Log == nil {
		p.Log = both
	}
	if p.Stable == nil {
		p.Stable = both
	}
	if p.Snapshots == nil {
		p.Snapshots = raftstore.NewMemory(logger)
	}
}

// inDir sets each nil field to its default store in dir. For each store that
// needs closing, it appends the close function to opened.
func (p *Storage) inDir(dir string, logger *slog.Logger, opened *releases) (err error) {
	if p.Snapshots == nil {
		if p.Snapshots, err = raftstore.OpenFiles(filepath.Join(dir, snapshotsName), logger); err != nil {
			return err
		}
	}
	if p.Log != nil && p.Stable != nil {
		return nil
	}
	log := logName
	if p.Log != nil {
		log = ""
	}
	bolt, err := raftstore.OpenBolt(dir, boltName, log)
	if hasType[*raftstore.LockedError](err) && (p.Log != nil || p.Stable != nil) {
		return fmt.Errorf("%w, or by your Storage: give that another file, or set both Log and Stable", err)
	}
	if err != nil {
		return err
	}
	*opened = append(*opened, bolt.Close)
	if p.Stable == nil {
		p.Stable = bolt
	}
	if p.Log != nil {
		return nil
	}
	segments, err := raftstore.OpenSegments(filepath.Join(dir, log), p.Stable)
	if err != nil {
		return err
	}
	*opened = append(*opened, segments.Close)
	p.Log = segments
	return nil
}

// storeEnd is the term and index of the newest data in a store. It is zero if
// the store is empty.
type storeEnd struct{ term, index uint64 }

// end returns the position of the newest data in one of the stores of p. The
// field is "Log", "Stable" or "Snapshots".
func (p *Storage) end(field string) (end storeEnd, err error) {
	err = raftstore.Protect(func() (err error) {
		switch field {
		case "Log":
			var l raft.Log
			if end.index, err = p.Log.LastIndex(); err == nil && end.index > 0 {
				err = p.Log.GetLog(end.index, &l)
			}
			end.term = l.Term
		case "Stable":
			end.term, err = raftstore.StoredTerm(p.Stable)
		case "Snapshots":
			var list []*raft.SnapshotMeta
			if list, err = p.Snapshots.List(); err == nil && len(list) > 0 {
				end = storeEnd{list[0].Term, list[0].Index}
			}
		}
		return err
	})
	return end, err
}

// releases is a list of cleanup functions. Its release method calls them in
// reverse order. The function that unlocks the directory is added first, so it
// runs only after everything in the directory has been closed.
type releases []func() error

func (r releases) release() error {
	var errs []error
	for i := len(r) - 1; i >= 0; i-- {
		errs = append(errs, raftstore.Protect(r[i]))
	}
	return errors.Join(errs...)
}

// storeError wraps an error from openStore in an Error with the matching code.
func storeError(dir string, err error) error {
	code := ErrSystem
	switch {
	case hasType[*raftstore.LockedError](err):
		code = ErrLocked
	case hasType[*raftstore.IdentityError](err), hasType[storageError](err), errors.Is(err, syscall.ENOTDIR):
		code = ErrBadArguments
	case hasType[*raftstore.NewerError](err):
		code = ErrUnimplemented
	case hasType[*raftstore.CorruptError](err), hasType[*raftstore.PanicError](err):
		code = ErrDataInconsistency
	}
	return &Error{Op: "open", Path: dir, Code: code, Err: err}
}

func hasType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

const (
	boltName      = "raft.db" // the stable store: term, vote and the member's identity
	logName       = "log"
	snapshotsName = "snapshots"
	customName    = "custom-stores" // records which fields of Storage the member uses
)

// Compact takes a snapshot immediately, and then deletes the log entries that
// the snapshot covers, except for the most recent ones (see
// [Config.SnapshotBytes]).
func (m *Member) Compact(ctx context.Context) error {
	return m.adminCall(ctx, "compact", "", func() error { return m.compact(ctx) })
}

func (m *Member) compact(ctx context.Context) error {
	result := make(chan error, 1)
	if !m.ensemble.Life.Spawn(func() { result <- m.ensemble.Snapshots.Take() }) {
		return m.checkCall(ctx, "compact")
	}
	select {
	case err := <-result:
		if err != nil {
			return &Error{Op: "compact", Code: ErrSystem, Err: err}
		}
		return nil
	case <-ctx.Done():
		return canceled(ctx, "compact", "")
	}
}
