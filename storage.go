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
	"github.com/zk/zk/internal/busyfile"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/raftstore"
)

// Storage is where a member keeps its state, if that is not in files under
// [Config.Dir]. All of it belongs to one member at a time. It need not check what
// it reads, because the member puts a checksum on every entry, vote and value.
// But whatever a call has written when it returns must still be there after a
// crash. zktest.TestStorage checks a Storage, and [the manual] shows one.
//
// A field that is nil gets its default in Dir. Without a Dir that is in memory,
// and Open warns of it: a member restarts only with both Log and Stable, and
// without Snapshots it never compacts Log.
//
// A member with a Dir stays with the stores that it began with. If you set or clear a
// field later, or Log has lost its entries, Open fails with [ErrBadArguments] and says
// how to move the data. Close your stores after the member.
//
// The first error ends the member. So does a call of Log or Stable, or of a
// snapshot's sink, that takes longer than [Config.DiskTimeout].
//
// [the manual]: https://github.com/zk/zk/blob/main/docs/plugging.md
type Storage struct {
	// Log keeps log entries. It may take their bytes as they are and must not
	// change them. It must keep Index, Term, Type, Data and Extensions, which the
	// member checks with its first entries. GetLog runs concurrently with writes.
	Log raft.LogStore

	// Stable keeps the term, the vote and the member's identity, and so belongs to
	// Log: the one is worth nothing without the other. Of a missing key it returns
	// an empty value, or an error that reads "not found". Without Dir and
	// Snapshots, one of its values may be a snapshot that a leader has sent.
	Stable raft.StableStore

	// Snapshots keeps whole states, the two newest at least. A snapshot counts
	// once its sink is closed; List has the newest first. A sink gets at most one
	// call of Close or Cancel.
	//
	// If the store has a method Room(bytes int64) error, that is asked before each
	// snapshot whether there is room for one of about that size; an error puts it off.
	//
	// If it has a method Free() (bytes int64, known bool), the member takes that
	// for the free space of one volume with the log and the snapshots, and keeps
	// it from filling up: see Config.MaxDataBytes. If it also has Prune() error,
	// the member calls that to remove all snapshots but the newest when space is
	// short.
	Snapshots raft.SnapshotStore
}

type storeConfig struct {
	ID        string
	Dir       string
	Storage   Storage
	Timeout   time.Duration // of one call
	Discovers bool          // the member was given no list of the others
	Listed    bool          // Config.Peers names the member
	Logger    *slog.Logger
	Fail      func(error)         // called once, with the first error after openStore
	Wrote     func(time.Duration) // called with what each write to log or stable took
	Read      func(*raft.Log)     // called with each entry of the log, in order, before openStore returns
}

// openStore locks the directory, opens what is in it, checks it and counts one
// more start.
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

// inMemory fills in what is missing.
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

// inDir fills in what is missing, and adds to opened what is to be closed.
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

// storeEnd says how far a store has got. It is zero if the store is empty.
type storeEnd struct{ term, index uint64 }

// end returns the end of the store in a field.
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

// releases is what to undo, the oldest last: the directory's lock ends when
// nothing in it is open any more.
type releases []func() error

func (r releases) release() error {
	var errs []error
	for i := len(r) - 1; i >= 0; i-- {
		errs = append(errs, raftstore.Protect(r[i]))
	}
	return errors.Join(errs...)
}

// storeError gives an error of openStore its code.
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
	boltName      = "raft.db" // votes and the member's identity
	logName       = "log"
	snapshotsName = "snapshots"
	customName    = "custom-stores" // the fields of Storage that the member has
)

// Compact takes a snapshot now, and drops the log before it, except for its
// last entries (see [Config.SnapshotBytes]).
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
