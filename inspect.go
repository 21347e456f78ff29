// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Inspection describes the data that [Inspect] found in a directory or a file.
// Kind says what was inspected, and fields that do not apply to that kind are
// zero.
type Inspection struct {
	Kind string // "member", "log", "snapshot" or "backup"

	// Running reports whether a member is running on the directory. If so, the
	// member may have written more since the inspection.
	Running bool

	// Layout says how a member's directory is organized. In layout 1, the log
	// shares one file with the member's Raft term and vote. In layout 2, the
	// log is in separate segment files.
	Layout int

	Format int    // the version of the data format
	Member string // the ID of the member that owns the directory

	Ensemble    string // the ensemble's ID, as returned by Member.ClusterID
	Peers       []Peer // the ensemble's members
	First, Last uint64 // the indexes of the first and last log entries; 0 if there are none
	Term, Index uint64 // identify the last log entry that the fields below reflect
	Zxid        Zxid   // the zxid of the last write
	Time        time.Time
	Znodes      int
	Ephemerals  int
	Bytes       int64 // the total size of paths and data
	Sessions    []SessionInfo

	Snapshots []StoredSnapshot // the snapshots in a member's directory, newest first
}

// StoredSnapshot describes a snapshot file in a member's directory.
type StoredSnapshot struct {
	Name        string // the file's name
	Term, Index uint64 // identify the last log entry that the snapshot includes
	Bytes       int64
	Err         error // why the snapshot cannot be used, or nil
}

// LoggedRequest describes one request that [Inspect] found in a log. Log
// entries that hold no request, such as a change of leader or of members, are
// also reported as a LoggedRequest, whose What field names the kind of entry.
type LoggedRequest struct {
	Index, Term uint64    // identify the log entry, which several requests may share
	Time        time.Time // by the leader's clock; zero if the entry has no timestamp
	Member      string    // the ID of the member that proposed the request
	Session     SessionID
	What        string // "txn", "open session", "leadership begins" and so on
	Ops         []Op   // the operations of a transaction

	// Zxid, Code and Paths describe the request's outcome. Inspect computes the
	// outcome by loading the preceding snapshot and replaying the log from
	// there. If that snapshot no longer exists, the outcome is unknown, and all
	// three fields are zero.
	Zxid  Zxid
	Code  Code
	Paths []string // the path of each operation, including the suffix of a sequential znode
}

// Inspect reads and checks all the data stored at path, and returns a summary
// of it. The path can name:
//
//   - A member's data directory ([Config.Dir]).
//   - A member's Raft log, or one segment file of that log.
//   - A snapshot file.
//   - A backup that [Member.Backup] or zkctl has written. Inspect can also read
//     a backup from a pipe.
//
// If you pass a callback as the last argument, Inspect calls it for every
// request in the log, in order, and stops if the callback returns an error.
// Inspect ignores ACLs, so it shows whatever users have stored.
//
// Inspect writes nothing to path and does not lock the directory. It therefore
// works while the member is running, and on a read-only directory.
//
// If some of the data is damaged, the error says which part, and the Inspection
// contains whatever could be read. Inspect can return:
//
//   - [ErrNoNode] if there is nothing to inspect at path.
//   - [ErrDataInconsistency] if the inspected data is damaged.
//   - [ErrUnimplemented] if a newer release of zk wrote the data.
//   - [ErrBadArguments] if path is a pipe that does not contain a backup.
//   - [ErrUnavailable] if ctx is done. The error then wraps the context's
//     error.
func Inspect(ctx context.Context, path string, each func(LoggedRequest) error) (in Inspection, err error) {
	if ctx == nil {
		return in, badContext("inspect")
	}
	info, err := os.Stat(path)
	if err != nil {
		return in, inspectError(path, err)
	}
	began := false
	visit := func(*ensemble.Entry) error { return nil }
	if each != nil {
		visit = func(e *ensemble.Entry) error {
			began = true
			return eachRequest(e, each)
		}
	}
	_, noVotes := os.Stat(filepath.Join(path, boltName))
	switch {
	case !info.IsDir() && !info.Mode().IsRegular():
		if err = in.backup(ctx, path); errors.Is(err, backup.ErrForeign) {
			return in, reject("inspect", path, ErrBadArguments, "this is a pipe, and has no backup: save it to a file")
		}
		return in, inspectError(path, err)
	case raftstore.IsSegment(path), info.IsDir() && noVotes != nil:
		return in, inspectError(path, in.log(ctx, path, visit))
	case !info.IsDir():
		return in, inspectError(path, in.file(ctx, path))
	}
	for try := 0; ; try++ {
		in = Inspection{Kind: "member", Running: raftstore.InUse(path)}
		err = in.member(ctx, path, visit)
		// A file can look damaged while a running member is writing it, so try
		// again, unless the caller has already been given log entries.
		if err == nil || !in.Running || began || ctx.Err() != nil || try == 9 {
			return in, inspectError(path, err)
		}
	}
}

func inspectError(path string, err error) error {
	if err == nil {
		return nil
	}
	code := CodeOf(err)
	if code == ErrSystem {
		code = CodeOf(storeError(path, err))
	}
	if code == ErrSystem && errors.Is(err, fs.ErrNotExist) {
		code = ErrNoNode
	}
	return &Error{Op: "inspect", Path: path, Code: code, Err: zkerr.UnlessCode(err)}
}

// member inspects a member's directory. It reads the snapshots, the stable
// store and the log separately, so that damage to one of them does not hide the
// others.
func (in *Inspection) member(ctx context.Context, dir string, visit func(*ensemble.Entry) error) error {
	snapshots, err := raftstore.ReadFiles(filepath.Join(dir, snapshotsName))
	if err != nil {
		return err
	}
	errs := []error{in.list(snapshots)}
	parts := Storage{Stable: raftstore.CopyVotes(), Snapshots: snapshots}
	votes, old, lost := raftstore.CopyBolt(dir, boltName)
	if lost == nil {
		parts.Stable = votes
	}
	in.Layout = 2
	if old != nil {
		in.Layout, parts.Log = 1, old
	} else {
		log, err := raftstore.CopySegments(filepath.Join(dir, logName))
		parts.Log = log
		if err != nil {
			return errors.Join(append(errs, lost, err, in.newest(snapshots))...)
		}
	}
	if err := in.replay(ctx, parts, lost == nil, visit); err != nil {
		errs = append(errs, err, in.newest(snapshots))
	}
	return errors.Join(append(errs, lost)...)
}

// list checks every snapshot file, and records the results in in.Snapshots.
func (in *Inspection) list(files *raftstore.Files) error {
	list, err := files.List()
	errs := []error{err}
	for _, m := range list {
		_, data, err := files.Open(m.ID)
		if err == nil {
			err = data.Close()
		}
		in.Snapshots = append(in.Snapshots, StoredSnapshot{m.ID, m.Term, m.Index, m.Size, err})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// newest describes the state in the newest undamaged snapshot. It is the
// fallback for when the log cannot be replayed. Call list first.
func (in *Inspection) newest(files *raftstore.Files) error {
	for _, s := range in.Snapshots {
		if s.Err != nil {
			continue
		}
		_, data, err := files.Open(s.Name)
		if err != nil {
			return err
		}
		defer data.Close()
		st, err := state.ReadSnapshot(data)
		if err == nil {
			in.Term, in.Index = s.Term, s.Index
			in.describe(st)
		}
		return err
	}
	return nil
}

// replay applies the log, and describes the resulting state. Pass true for the
// argument votes only if parts.Stable holds the stable store that was read from
// the member's directory. Without that store, replay cannot tell which member
// wrote the log, or which snapshot precedes the log.
func (in *Inspection) replay(ctx context.Context, parts Storage, votes bool, visit func(*ensemble.Entry) error) error {
	s, err := raftstore.Open(raftstore.Config{Log: parts.Log, Stable: parts.Stable, Fail: func(error) {}})
	if err != nil {
		return err
	}
	defer s.Close()
	in.First, _ = s.FirstIndex()
	in.Last, _ = s.LastIndex()
	if votes {
		who, err := s.Boot("") // Boot raises the incarnation, but only in the copy
		in.Member = who.ID
		if err != nil {
			return err
		}
		if parts.Snapshots, err = s.GuardSnapshots(parts.Snapshots); err != nil {
			return err
		}
	}
	st, term, index, err := ensemble.ReplayEach(ctx, &ensemble.Store{Store: s, Snapshots: parts.Snapshots}, visit)
	if err == nil {
		in.Term, in.Index = term, index
		in.describe(st)
	}
	return err
}

// log inspects a Raft log, or one segment of it, without the rest of the
// member's directory. With no snapshot to start from, the state can be rebuilt
// only if the log begins at the first entry. Otherwise this method only passes
// the entries to the visit callback.
func (in *Inspection) log(ctx context.Context, path string, visit func(*ensemble.Entry) error) error {
	log, err := raftstore.CopySegments(path)
	if err != nil {
		return err
	}
	in.Kind = "log"
	parts := Storage{Log: log, Stable: raftstore.CopyVotes(), Snapshots: raftstore.NewMemory(nil)}
	err = in.replay(ctx, parts, false, func(e *ensemble.Entry) error {
		in.Term, in.Index = e.Term, e.Index
		if e.Now > 0 {
			in.Time = time.UnixMilli(e.Now)
		}
		return visit(e)
	})
	if in.First > 1 && in.Index == in.Last {
		return nil
	}
	return err
}

// file inspects a single file, which is either a snapshot or a backup.
func (in *Inspection) file(ctx context.Context, path string) error {
	m, data, err := raftstore.ReadFile(path)
	if errors.Is(err, raftstore.ErrNoSnapshot) {
		return in.backup(ctx, path)
	}
	in.Kind = "snapshot"
	if err != nil {
		return err
	}
	defer data.Close()
	st, err := state.ReadSnapshot(data)
	if err == nil {
		in.Term, in.Index = m.Term, m.Index
		in.describe(st)
	}
	return err
}

func (in *Inspection) backup(ctx context.Context, path string) error {
	st, err := readBackupFile(ctx, path)
	if err == nil {
		in.Kind = "backup"
		in.describe(st)
	}
	return err
}

// describe fills in the fields that summarize the state st.
func (in *Inspection) describe(st *state.State) {
	size := st.Size()
	in.Ensemble, in.Format, in.Zxid, in.Time = st.Cluster, int(max(1, st.Format)), st.Zxid, time.UnixMilli(st.Now)
	in.Znodes, in.Ephemerals, in.Bytes, in.Sessions = size.Znodes, size.Ephemerals, size.Bytes, sessionsOf(st)
	for _, s := range st.Servers {
		p := Peer{ID: s.ID, Voter: s.Voter}
		if m := st.Member(s.ID); m != nil {
			p.Addr = m.Addr
		}
		in.Peers = append(in.Peers, p)
	}
}

// eachRequest calls fn for each request in a log entry, or once for an entry
// that records a change of members or a new leader.
func eachRequest(e *ensemble.Entry, fn func(LoggedRequest) error) error {
	r := LoggedRequest{Index: e.Index, Term: e.Term, Member: e.Batch.Origin}
	if e.Now > 0 {
		r.Time = time.UnixMilli(e.Now)
	}
	switch {
	case e.Servers != nil:
		r.What = "members:"
		for _, s := range e.Servers {
			r.What += " " + s.ID
			if !s.Voter {
				r.What += " (observer)"
			}
		}
		return fn(r)
	case e.Lead:
		r.What = "leadership begins"
		return fn(r)
	case e.Known && len(e.Outcomes) < len(e.Batch.Requests):
		return nil // a duplicate batch, which was not applied
	}
	for i, raw := range e.Batch.Requests {
		one := r
		q, ok := state.ReadRequest(raw)
		one.What = "unknown"
		if ok {
			one.What = [...]string{
				state.ReqTxn: "txn", state.ReqLocal: "txn", state.ReqNumbered: "txn",
				state.ReqOpen:  "open session",
				state.ReqClose: "close session", state.ReqExpire: "expire session",
				state.ReqKill: "kill session", state.ReqAttach: "move session", state.ReqAuth: "add auth",
				state.ReqReap: "reap", state.ReqMember: "member " + q.Member.ID,
				state.ReqClients: "clients at " + q.Addr, state.ReqPart: "part of a backup",
				state.ReqRestore: "restore", state.ReqAbandon: "abandon restore",
				state.ReqRelease: "release lease", state.ReqSweep: "reap",
			}[q.Kind]
		}
		one.Session = q.Session
		for _, o := range q.Ops {
			one.Ops = append(one.Ops, Op{&o})
		}
		if q.Kind == state.ReqReap {
			one.Ops = []Op{OpDelete(q.Path, AnyVersion)}
		}
		if e.Known {
			out := e.Outcomes[i]
			one.Zxid, one.Code = out.Zxid, out.Code
			if out.ID != 0 {
				one.Session = out.ID
			}
			for _, s := range out.Steps {
				one.Paths = append(one.Paths, s.Path)
				if q.Kind == state.ReqSweep {
					one.Ops = append(one.Ops, OpDelete(s.Path, AnyVersion))
				}
			}
		}
		if err := fn(one); err != nil {
			return err
		}
	}
	return nil
}
