// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Backup writes the whole state as of one zxid to w, in the format of
// snapshots, and returns that zxid. Writes continue meanwhile. It leaves out
// the passwords and identities of sessions, so that a backup cannot be used to
// take over a session. Errors: ErrStream with the error of w, ErrUnavailable
// with ctx's.
func (m *Member) Backup(ctx context.Context, w io.Writer) (Zxid, error) {
	if ctx == nil {
		return 0, badContext("backup")
	}
	if w == nil {
		return 0, reject("backup", "", ErrBadArguments, "nil writer")
	}
	if err := m.running("backup"); err != nil {
		return 0, err
	}
	if !m.ensemble.Reads.Current() { // until it has been up to date once, it may have nothing at all
		if err := awaitCommitted(ctx, m.ensemble, "backup", ""); err != nil {
			return 0, err
		}
	}
	var frozen *state.Frozen
	m.fsm.locked(func() { frozen = m.fsm.st.Freeze() })
	defer m.fsm.Release(frozen.View)
	frozen.ForgetSecrets()
	if _, err := frozen.Write(&stream{ctx, w, nil}, m.fsm.reading); err != nil {
		return 0, streamError("backup", ctx, err)
	}
	return frozen.Zxid, nil
}

// stream is a caller's reader or writer until ctx is done.
type stream struct {
	ctx context.Context
	w   io.Writer
	r   io.Reader
}

func (s *stream) Write(p []byte) (int, error) {
	if s.ctx.Err() != nil {
		return 0, s.ctx.Err()
	}
	n, err := s.w.Write(p)
	if err == nil && n < len(p) {
		err = io.ErrShortWrite
	}
	return n, err
}

func (s *stream) Read(p []byte) (int, error) {
	if s.ctx.Err() != nil {
		return 0, s.ctx.Err()
	}
	return s.r.Read(p)
}

func streamError(op string, ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctxError(op, "", ctx)
	}
	return &Error{Op: op, Code: ErrStream, Err: err}
}

// Restore replaces all znodes by those of a backup, on every member at once or
// on none. You can call it on any member, with a backup of this ensemble or of
// another. The ensemble keeps its id, its members and their configuration.
//
// Every session ends with ErrSessionExpired. The backup's own sessions and
// ephemerals do not come back. Watchers first get the differences as events.
// Znodes keep the zxids and versions of the backup. But new zxids, and so
// fencing tokens, are above all that either ensemble has given out, provided
// that the clocks are right.
//
// No lock gets a second holder: new sessions wait until the leases of the old
// ones are over. Members and their connected Remotes confirm that at once. For
// an owner that is cut off, or a client of ZooKeeper or HTTP, it takes up to its
// session's timeout. Restore waits for that too. If ctx ends only then, it
// returns nil: the backup is restored, and the ensemble waits by itself.
//
// While a member runs a release that does not know format 6, Restore kills all
// sessions first, as KillSession does, and waits until they have expired. If it
// fails after that, its error says so. No other failure changes anything.
//
// The backup is one of Member.Backup or of zkctl backup, compressed with gzip
// or not. zkctl's has no versions and no quotas: its znodes start anew, and the
// ensemble keeps its quotas. If it has only a subtree, or no ACLs, Restore
// fails with ErrBadArguments, because the rest would be lost.
//
// Restore reads and checks the whole backup before it changes anything. That
// takes about twice the backup's size in memory on every member, and at most 8
// GiB. Writes wait while members take it over. Only one restore can be in
// progress at a time, and others are refused with ErrThrottled. Errors:
// ErrDataInconsistency if the backup is damaged, or is no backup,
// ErrUnimplemented if its format is newer, ErrStream with the error of r,
// ErrTooLarge, and those of every write. If MaybeApplied is true, it may still
// take effect.
func (m *Member) Restore(ctx context.Context, r io.Reader) (err error) {
	defer func() { m.audit.recordAdmin("restore", err) }()
	if ctx == nil {
		return badContext("restore")
	}
	if r == nil {
		return reject("restore", "", ErrBadArguments, "nil reader")
	}
	if err := m.running("restore"); err != nil {
		return err
	}
	parts, err := m.readBackup(ctx, r)
	if err != nil {
		return err
	}
	return public(m.ensemble.Leases.Restore(ctx, parts))
}

// readBackup reads a backup to its end and returns it in parts, if it is whole.
// One of a newer format than this ensemble has yet is put into the one that all
// its members know.
func (m *Member) readBackup(ctx context.Context, r io.Reader) ([][]byte, error) {
	src := &source{r: &stream{ctx, nil, r}}
	b, err := backup.Read(src)
	switch {
	case src.err != nil:
		return nil, streamError("restore", ctx, src.err)
	case src.size > state.RestoreMax:
		return nil, reject("restore", "", ErrTooLarge, "the backup is larger than 8 GiB")
	case err != nil:
		return nil, public(ensemble.Unreadable("restore", err))
	}
	var feature uint64
	var now int64
	var reserved []state.Record
	m.fsm.reading(func() {
		feature, now, reserved = m.fsm.st.Feature, m.fsm.st.Now, m.fsm.st.Records(backup.Reserved)
	})
	st, err := b.Replacement(reserved, now)
	if err != nil {
		return nil, public(ensemble.Unreadable("restore", err))
	}
	if st.Feature > feature {
		st.ToFormat(feature)
	} else if b.Verbatim {
		return src.parts, nil
	}
	var converted bytes.Buffer
	if _, err := st.Freeze().Write(&converted, func(read func()) { read() }); err != nil {
		return nil, &Error{Op: "restore", Code: ErrSystem, Err: err}
	}
	return slices.Collect(slices.Chunk(converted.Bytes(), state.RestorePart)), nil
}

// source keeps what is read from it, in parts.
type source struct {
	r     io.Reader
	parts [][]byte
	size  int64
	err   error // of r, other than its end
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	for rest := p[:n]; len(rest) > 0; {
		last := len(s.parts) - 1
		if last < 0 || len(s.parts[last]) == state.RestorePart {
			s.parts = append(s.parts, nil)
			last++
		}
		took := min(len(rest), state.RestorePart-len(s.parts[last]))
		s.parts[last] = append(s.parts[last], rest[:took]...)
		rest = rest[took:]
	}
	if s.size += int64(n); s.size > state.RestoreMax {
		return n, ErrTooLarge
	}
	if err != nil && err != io.EOF {
		s.err = err
	}
	return n, err
}

// Inspection is what Inspect has found. Fields that its Kind does not have are zero.
type Inspection struct {
	Kind    string // "member", "log", "snapshot" or "backup"
	Running bool   // a member runs on the directory: it may have written more since
	Layout  int    // of a member's directory: 1 has the log in one file with the votes, 2 in segments
	Format  int    // of what is stored
	Member  string // whose directory it is

	Ensemble    string // its id, as Member.ClusterID has it
	Peers       []Peer // the ensemble's configuration
	First, Last uint64 // the entries that the log has; 0 for none
	Term, Index uint64 // of the last entry that is in what follows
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

// LoggedRequest is a request in a log. If an entry has no request, it says what the entry is.
type LoggedRequest struct {
	Index, Term uint64    // of the entry; several requests may share one
	Time        time.Time // by the leader's clock; zero where the entry has none
	Member      string    // that has passed the request on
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
// segment of it, in a snapshot, or in a backup of Member.Backup or zkctl. It
// reads and checks everything. It writes nothing there and does not take the
// directory's lock, so the member may be running, and the directory may be
// read-only. It calls each, unless that is nil, for the requests in the log, in
// order. An error of each ends Inspect. You see what users have stored,
// whatever access control lists say.
//
// If something is damaged, the error says what, and the Inspection has whatever
// could be read. Errors: ErrNoNode if there is nothing to inspect,
// ErrDataInconsistency, ErrUnimplemented if a newer release has written it, and
// ErrUnavailable with ctx's error.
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
	case raftstore.IsSegment(path), info.IsDir() && noVotes != nil:
		return in, inspectError(path, in.log(ctx, path, visit))
	case !info.IsDir():
		return in, inspectError(path, in.file(path))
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
	return &Error{Op: "inspect", Path: path, Code: code, Err: ensemble.UnlessCode(err)}
}

// member reads a member's directory, each part of it whatever is wrong with the others.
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
	if in.Layout = 2; old != nil {
		in.Layout, parts.Log = 1, old
	} else {
		log, err := raftstore.CopySegments(filepath.Join(dir, logName))
		if parts.Log = log; err != nil {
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

// newest takes what the newest whole snapshot has, where there is nothing better.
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
		who, err := s.Boot("") // counts one more start of the copy
		if in.Member = who.ID; err != nil {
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

// log reads a log that has come alone. Unless it has everything there is no state for it.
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
func (in *Inspection) file(path string) error {
	m, data, err := raftstore.ReadFile(path)
	if errors.Is(err, raftstore.ErrNoSnapshot) {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		st, err := backup.ReadState(f)
		if err == nil {
			in.Kind = "backup"
			in.describe(st)
		}
		return err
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

// describe notes what a state has.
func (in *Inspection) describe(st *state.State) {
	size := st.Size()
	in.Ensemble, in.Format, in.Zxid, in.Time = st.Cluster, int(max(1, st.Feature)), st.Zxid, time.UnixMilli(st.Now)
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
		if one.What = "unknown"; ok {
			one.What = [...]string{
				state.ReqTxn: "txn", state.ReqLocal: "txn", state.ReqNumbered: "txn",
				state.ReqOpen:  "open session",
				state.ReqClose: "close session", state.ReqExpire: "expire session",
				state.ReqKill: "kill session", state.ReqAttach: "move session", state.ReqAuth: "add auth",
				state.ReqReap: "reap", state.ReqMember: "member " + q.Member.ID,
				state.ReqClients: "clients at " + q.Addr, state.ReqPart: "part of a backup",
				state.ReqRestore: "restore", state.ReqAbandon: "abandon restore",
				state.ReqRelease: "release lease",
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
			}
		}
		if err := fn(one); err != nil {
			return err
		}
	}
	return nil
}

// Recovered is what Recover has found. If there are several survivors, take the
// one with the highest Term, and of those the one with the highest Index. It
// has every acknowledged write if more than half of the voters are among the
// survivors. Otherwise it misses the fewest.
type Recovered struct {
	Member      string // whose directory it is; "" of a backup
	Term, Index uint64 // of the last entry of its log; 0 of a backup
	Zxid        Zxid   // of the last write
	Time        time.Time
	Znodes      int
}

// Recover makes an ensemble of one member, with all znodes, from what is left
// of an ensemble that has permanently lost more than half of its voters. from
// is the directory of a member that has stopped, or a backup of Member.Backup
// or zkctl. It stays as it is. cfg is what you will open the member with
// afterwards. Dir is a new directory, or one that has no member yet. ID is that
// of the survivor, unless you give another. Logger is used too, and nothing
// else.
//
// The others come back with empty directories, under their old ids if you like,
// with the same Peers or through Join. Sessions and ephemerals do not come
// back. New fencing tokens are above all that were given out, as after
// Member.Restore. This is a new ensemble: a member of the old one that comes
// back with its old directory is refused with ErrClusterMismatch. But if more
// than half of them come back, they resume as the old ensemble, so make sure
// that they are gone.
//
// A holder of a lock may outlive its ensemble, and rely on its lease. So Recover
// waits for the longest timeout of the sessions that it finds in from, except
// those of the survivor's own program.
//
// Dir has a member if Recover returns no error, and has none otherwise. Errors:
// ErrNoNode if from is neither a member nor a file, ErrNodeExists if Dir has a
// member, ErrLocked if from is in use, and those of Open and Restore.
func Recover(ctx context.Context, from string, cfg Config) (Recovered, error) {
	const op = "recover"
	if ctx == nil {
		return Recovered{}, badContext(op)
	}
	if cfg.Dir == "" {
		return Recovered{}, reject(op, "", ErrBadArguments, "no Dir")
	}
	there := func(name ...string) bool {
		_, err := os.Stat(filepath.Join(cfg.Dir, filepath.Join(name...)))
		return err == nil
	}
	// An interrupted bootstrapFrom may have moved the log, but not the votes.
	if there(stagingName, boltName) && !there(stagingName, logName) && !there(boltName) {
		if err := os.RemoveAll(filepath.Join(cfg.Dir, logName)); err != nil {
			return Recovered{}, recoverError(cfg.Dir, err)
		}
	}
	for _, name := range [...]string{boltName, logName, snapshotsName} {
		if there(name) {
			return Recovered{}, reject(op, cfg.Dir, ErrNodeExists, "it already holds a member, in "+name)
		}
	}
	found, st, err := readSurvivor(ctx, from, logging.Quiet(cfg.Logger))
	if err != nil {
		return found, recoverError(from, err)
	}
	found.Zxid, found.Time, found.Znodes = st.Zxid, time.UnixMilli(st.Now), st.Size().Znodes
	if cfg.ID == "" {
		cfg.ID = found.Member
	}
	if !wait.Sleep(ctx, time.Duration(st.LongestLease(found.Member))*time.Millisecond) {
		return found, ctxError(op, cfg.Dir, ctx)
	}
	return found, recoverError(cfg.Dir, bootstrapFrom(ctx, st, cfg))
}

func recoverError(path string, err error) error {
	if err == nil {
		return nil
	}
	code := CodeOf(err)
	if errors.Is(err, fs.ErrNotExist) {
		code = ErrNoNode
	}
	return &Error{Op: "recover", Path: path, Code: code, Err: ensemble.UnlessCode(err)}
}

// readSurvivor reads the state that a member's directory or a backup holds.
func readSurvivor(ctx context.Context, from string, logger *slog.Logger) (found Recovered, st *state.State, err error) {
	info, err := os.Stat(from)
	if err != nil {
		return found, nil, err
	}
	if !info.IsDir() {
		f, err := os.Open(from)
		if err != nil {
			return found, nil, err
		}
		defer f.Close()
		st, err = backup.ReadState(f)
		return found, st, err
	}
	if _, err := os.Stat(filepath.Join(from, boltName)); err != nil {
		return found, nil, err // opening it would make one
	}
	s, err := openStore(storeConfig{Dir: from, Logger: logger, Fail: func(error) {}})
	if err != nil {
		return found, nil, err
	}
	defer s.Close()
	found.Member = s.ID
	st, found.Term, found.Index, err = ensemble.Replay(ctx, s)
	return found, st, err
}

// stagingName is the directory in which Recover builds the new member.
const stagingName = "recovering"

// bootstrapFrom creates an ensemble of one in cfg.Dir that has the znodes of
// st. It builds the member in a staging directory, then moves the log, and the
// votes last. So a crash before that leaves cfg.Dir without a member.
func bootstrapFrom(ctx context.Context, st *state.State, cfg Config) (err error) {
	staging := filepath.Join(cfg.Dir, stagingName)
	if err := os.RemoveAll(staging); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(staging)) }()
	m, err := Open(ctx, Config{
		ID: cfg.ID, Dir: staging, Logger: cfg.Logger, Now: cfg.Now, SnapshotBytes: math.MaxInt64,
	})
	if err != nil {
		return err
	}
	if err := m.Ready(ctx); err != nil { // before it is, it knows the first format alone
		return errors.Join(err, m.Close())
	}
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, err := st.Freeze().Write(w, func(read func()) { read() })
		w.CloseWithError(err)
	}()
	err = m.Restore(ctx, r)
	r.Close()
	<-written
	if err = errors.Join(err, m.Close()); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(staging, logName), filepath.Join(cfg.Dir, logName)); err != nil {
		return err
	}
	if err := raftstore.SyncDir(cfg.Dir); err != nil { // no vote without a log
		return err
	}
	if err := os.Rename(filepath.Join(staging, boltName), filepath.Join(cfg.Dir, boltName)); err != nil {
		return errors.Join(err, os.RemoveAll(filepath.Join(cfg.Dir, logName)))
	}
	return raftstore.SyncDir(cfg.Dir)
}
