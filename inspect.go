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

// Inspection is what Inspect has found. Fields that its Kind does not have are
// zero.
type Inspection struct {
	Kind    string // "member", "log", "snapshot" or "backup"
	Running bool   // a member runs on the directory: it may have written more since
	Layout  int    // of a member's directory: 1 has the log in one file with the votes, 2 in segments
	Format  int    // the version of the data format
	Member  string // whose directory it is

	Ensemble    string // its id, as Member.ClusterID has it
	Peers       []Peer // the ensemble's configuration
	First, Last uint64 // the entries that the log has; 0 for none
	Term, Index uint64 // of the last log entry that the fields below include
	Zxid        Zxid   // of the last write
	Time        time.Time
	Znodes      int
	Ephemerals  int
	Bytes       int64 // of paths and data
	Sessions    []SessionInfo

	Snapshots []StoredSnapshot // of a member, the newest first
}

// StoredSnapshot is a snapshot in a member's directory.
type StoredSnapshot struct {
	Name        string // of the file
	Term, Index uint64 // of the last entry in it
	Bytes       int64
	Err         error // why it cannot be used
}

// LoggedRequest is a request in a log. If an entry has no request, it says what
// the entry is.
type LoggedRequest struct {
	Index, Term uint64    // of the entry; several requests may share one
	Time        time.Time // by the leader's clock; zero where the entry has none
	Member      string    // the id of the member that proposed the request
	Session     SessionID
	What        string // "txn", "open session", "leadership begins" and so on
	Ops         []Op   // of a transaction

	// Zxid, Code and Paths say what became of it. They are zero where the state
	// before it is not known, since the snapshot that the log followed is gone.
	Zxid  Zxid
	Code  Code
	Paths []string // of the steps, with the numbers of sequential znodes
}

// Inspect shows what is stored in a member's directory, in its log or one
// segment of it, in a snapshot, or in a backup of [Member.Backup] or zkctl. It
// reads and checks everything. It writes nothing there and does not take the
// directory's lock, so the member may be running, and the directory may be
// read-only. It calls each, unless that is nil, for the requests in the log, in
// order. An error of each ends Inspect. You see what users have stored,
// whatever access control lists say. A pipe must have a backup, or the error
// is [ErrBadArguments].
//
// If something is damaged, the error says what, and the Inspection has whatever
// could be read. Errors: [ErrNoNode] if there is nothing to inspect,
// [ErrDataInconsistency], [ErrUnimplemented] if a newer release has written it, and
// [ErrUnavailable] with ctx's error.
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
		// A file can look damaged while a running member writes it.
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

// member reads a member's directory, each part of it whatever is wrong with the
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

// list checks the snapshots.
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

// newest takes what the newest whole snapshot has, where there is nothing
// better.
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

// replay reads the log and applies it. Without the votes it cannot identify the
// member, nor the snapshot that the log follows.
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

// log reads a log that has come alone. Unless it has everything there is no
// state for it.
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

// file reads a snapshot or a backup.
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

// describe notes what a state has.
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

// eachRequest calls fn for what an entry has.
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
		return nil // a repeat, which was not applied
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
