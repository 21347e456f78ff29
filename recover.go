// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/busyfile"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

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
// is the directory of a member that has stopped, or a backup of [Member.Backup]
// or zkctl. Recover only reads it. If the member kept its data in a [Storage],
// use a backup.
//
// cfg is what you will open the member with afterwards.
// Dir is a new directory, or one that has no member yet. ID is that of the
// survivor, unless you give another. Logger and Now are used too, and nothing
// else. The new member's log and votes are in Dir, so Storage may have nothing but
// an empty store of snapshots.
//
// While survivors still run, [Member.RecoverQuorum] does without a restart.
//
// The others come back with empty directories, under their old ids if you like,
// with the same Peers or through Join. Sessions and ephemerals do not come
// back. New fencing tokens are above all that were given out, as after
// [Member.Restore]. This is a new ensemble: a member of the old one that comes
// back with its old directory is refused with [ErrClusterMismatch]. But if more
// than half of them come back, they resume as the old ensemble, so make sure
// that they are gone.
//
// The tokens are higher only if the clock is past the highest zxid ever used, read
// as microseconds. If clocks were ahead once, it may not be, and lost tokens can
// repeat. See "If the zxid is ahead of the clock" in [Recovery].
//
// A holder of a lock may outlive its ensemble, and rely on its lease. So
// Recover waits for the longest timeout of the sessions that it finds in from,
// except those of the survivor's own program.
//
// Dir has a member if Recover returns no error, and has none otherwise. Errors:
// [ErrNoNode] if from is neither a member nor a file, [ErrNodeExists] if Dir has a
// member, [ErrLocked] if from is in use, [ErrBadArguments] if data is or would be
// in a Storage, and those of Open and Restore.
//
// [Recovery]: https://github.com/zk/zk/blob/main/docs/recovery.md#if-the-zxid-is-ahead-of-the-clock
func Recover(ctx context.Context, from string, cfg Config) (Recovered, error) {
	const op = "recover"
	if ctx == nil {
		return Recovered{}, badContext(op)
	}
	if cfg.Dir == "" {
		return Recovered{}, reject(op, "", ErrBadArguments, "no Dir")
	}
	if err := cfg.Storage.checkRecoverable(); err != nil {
		return Recovered{}, recoverError(cfg.Dir, err)
	}
	there := func(name ...string) bool {
		_, err := os.Stat(filepath.Join(cfg.Dir, filepath.Join(name...)))
		return err == nil
	}
	// An interrupted bootstrapFrom may have moved the log, but not the votes.
	if there(stagingName, boltName) && !there(stagingName, logName) && !there(boltName) {
		if err := busyfile.RemoveAll(filepath.Join(cfg.Dir, logName)); err != nil {
			return Recovered{}, recoverError(cfg.Dir, err)
		}
	}
	for _, name := range [...]string{boltName, logName, snapshotsName, customName} {
		if there(name) {
			return Recovered{}, reject(op, cfg.Dir, ErrNodeExists, "it already holds a member, in "+name)
		}
	}
	cfg.Logger = logging.Quiet(cfg.Logger)
	defer logging.Flush(cfg.Logger)
	dir := busyfile.Abs(cfg.Dir)
	found, st, err := readSurvivor(ctx, busyfile.Abs(from), cfg.Logger)
	if err != nil {
		return found, recoverError(from, err)
	}
	found.Zxid, found.Time, found.Znodes = st.Zxid, time.UnixMilli(st.Now), st.Size().Znodes
	if cfg.ID == "" {
		cfg.ID = found.Member
	}
	if !wait.Sleep(ctx, time.Duration(st.LongestLease(found.Member))*time.Millisecond) {
		return found, canceled(ctx, op, cfg.Dir)
	}
	given := cfg.Dir
	cfg.Dir = dir
	return found, recoverError(given, bootstrapFrom(ctx, st, cfg))
}

// checkRecoverable fails if a member with p would not find what Recover puts into Dir.
func (p *Storage) checkRecoverable() error {
	if p.Log != nil || p.Stable != nil {
		return storageError("Storage.Log and Storage.Stable cannot be filled: " +
			"recover without them, or open an empty member with them and call Restore")
	}
	if p.Snapshots != nil {
		if end, err := p.end("Snapshots"); err != nil || end.index > 0 {
			return cmp.Or[error](err, storageError("Storage.Snapshots is not empty"))
		}
	}
	return nil
}

func recoverError(path string, err error) error {
	if err == nil {
		return nil
	}
	code := CodeOf(err)
	if code == ErrSystem {
		code = CodeOf(storeError(path, err))
	}
	if errors.Is(err, fs.ErrNotExist) {
		code = ErrNoNode
	}
	return &Error{Op: "recover", Path: path, Code: code, Err: zkerr.UnlessCode(err)}
}

// readSurvivor reads the state that a member's directory or a backup holds.
func readSurvivor(ctx context.Context, from string, logger *slog.Logger) (found Recovered, st *state.State, err error) {
	info, err := os.Stat(from)
	if err != nil {
		return found, nil, err
	}
	if !info.IsDir() {
		st, err = readBackupFile(ctx, from)
		return found, st, err
	}
	s, err := openSurvivor(from, logger)
	if err != nil {
		return found, nil, err
	}
	defer s.Close()
	found.Member = s.ID
	st, found.Term, found.Index, err = ensemble.Replay(ctx, s)
	return found, st, err
}

// readBackupFile reads a backup in one pass, so path may be a pipe. It returns
// when ctx ends, although nothing can cancel the open of a named pipe.
func readBackupFile(ctx context.Context, path string) (*state.State, error) {
	var st *state.State
	done := make(chan error, 1)
	go func() {
		f, err := os.Open(path)
		if err == nil {
			stop := context.AfterFunc(ctx, func() { f.Close() })
			st, err = backup.ReadState(f)
			stop()
			f.Close()
		}
		done <- err
	}()
	select {
	case err := <-done:
		if ctx.Err() == nil { // otherwise the closed file looks damaged
			return st, err
		}
	case <-ctx.Done():
	}
	return nil, canceled(ctx, "read", path)
}

const errInStorage storageError = "its member kept data in a Config.Storage: " +
	"recover from a backup, or open that member and call RecoverQuorum"

// openSurvivor is openStore for a directory that must stay as it is.
func openSurvivor(dir string, logger *slog.Logger) (_ *ensemble.Store, err error) {
	custom, err := raftstore.ReadMarker(dir, customName)
	if err != nil {
		return nil, err
	}
	files, err := raftstore.ReadStopped(dir, boltName, logName, snapshotsName, logger)
	if custom != nil && errors.Is(err, fs.ErrNotExist) {
		err = errInStorage
	}
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			files.Close()
		}
	}()
	if custom == nil {
		if custom, err = unrecordedFields(dir); err != nil {
			return nil, err
		}
	}
	// The user's stores do no harm if they are in the file of votes, or not needed.
	first, _ := files.Log.FirstIndex()
	identified, _ := raftstore.HasIdentity(files.Stable)
	if slices.Contains(custom, "Log") && (files.Segments != nil || first == 0) ||
		slices.Contains(custom, "Stable") && !identified || slices.Contains(custom, "Snapshots") && first != 1 {
		return nil, errInStorage
	}
	s, err := raftstore.Open(raftstore.Config{
		Log: files.Log, Stable: files.Stable, Release: files.Close, Logger: logger,
	})
	if err != nil {
		return nil, err
	}
	snapshots, err := s.GuardSnapshots(files.Snapshots)
	if err != nil && files.Segments == nil {
		err = fmt.Errorf("%w; perhaps %v", err, errInStorage)
	}
	if err != nil {
		return nil, err
	}
	who, err := s.Boot("")
	return &ensemble.Store{Store: s, Snapshots: snapshots, ID: who.ID}, err
}

// stagingName is the directory in which Recover builds the new member.
const stagingName = "recovering"

// bootstrapFrom creates an ensemble of one in cfg.Dir that has the znodes of
// st, which it destroys. It builds the member in a staging directory, then moves the log,
// and the votes last. So a crash before that leaves cfg.Dir without a member.
func bootstrapFrom(ctx context.Context, st *state.State, cfg Config) (err error) {
	staging := filepath.Join(cfg.Dir, stagingName)
	if err := busyfile.RemoveAll(staging); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, busyfile.RemoveAll(staging)) }()
	m, err := Open(ctx, Config{
		ID: cfg.ID, Dir: staging, Logger: cfg.Logger, Now: cfg.Now, SnapshotBytes: math.MaxInt64,
	})
	if err != nil {
		return err
	}
	if err := m.Ready(ctx); err != nil { // until the member is ready, it accepts only the first format
		return errors.Join(err, m.Close())
	}
	parts, err := st.IntoParts()
	if err == nil {
		// Like a restart, it takes a tree that is above its limit. The old directory may still
		// take much of the disk. This reader frees what it has read.
		parts, err = m.readBackup(ctx, (*net.Buffers)(&parts), m.ensemble.Space.OpenGate())
	}
	if err == nil {
		err = public(m.ensemble.Leases.Restore(ctx, parts))
	}
	if err = errors.Join(err, m.Close()); err != nil {
		return err
	}
	if err := busyfile.Rename(filepath.Join(staging, logName), filepath.Join(cfg.Dir, logName)); err != nil {
		return err
	}
	// The log must be durable before the votes, which must never exist without it.
	if err := raftstore.SyncDir(cfg.Dir); err != nil {
		return err
	}
	if err := busyfile.Rename(filepath.Join(staging, boltName), filepath.Join(cfg.Dir, boltName)); err != nil {
		return errors.Join(err, busyfile.RemoveAll(filepath.Join(cfg.Dir, logName)))
	}
	return raftstore.SyncDir(cfg.Dir)
}
