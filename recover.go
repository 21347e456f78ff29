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
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/busyfile"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Recovered describes the data that [Recover] found in a surviving member's
// directory or in a backup.
//
// If several members have survived, recover from the member with the newest
// log. That is the one with the highest Term or, among equal Terms, the highest
// Index. If more than half of the voters have survived, this member has every
// acknowledged write. Otherwise some writes may be lost, but choosing this
// member loses the fewest.
type Recovered struct {
	Member      string // the ID of the member that owns the directory; "" for a backup
	Term, Index uint64 // identify the last entry of that member's log; 0 for a backup
	Zxid        Zxid   // the zxid of the last write
	Time        time.Time
	Znodes      int
}

// Recover rebuilds an ensemble that has permanently lost more than half of its
// voters. It reads the znodes from a surviving member or a backup, and writes
// them to cfg.Dir as a new ensemble of one member, which you then start with
// [Open]. If some members are still running, [Member.RecoverQuorum] can recover
// the ensemble without restarting them.
//
// The "from" argument is the path of the directory of a stopped member, or of a
// backup that [Member.Backup] or zkctl wrote. Recover only reads that path. If
// the member kept its data in a custom [Storage], use a backup.
//
// Pass the Config with which you will open the new member. Recover uses only
// these fields:
//
//   - Dir is where Recover writes the new member. It must be a new directory,
//     or one that does not contain a member yet.
//   - ID is the new member's ID. It defaults to the ID of the surviving member.
//   - Logger and Now have their usual meanings.
//   - Storage.Log and Storage.Stable must be nil, because Recover writes the
//     new member's log, term and vote to Dir. Storage.Snapshots may be set, but
//     that store must be empty.
//
// # Bringing back the other members
//
// Start the other members with empty directories, either with the same Peers as
// before or with Join. They may keep their old IDs.
//
// The recovered ensemble is a new one, so a member that returns with its old
// directory is rejected with [ErrClusterMismatch]. However, if more than half
// of the old voters return with their directories, they resume as the old
// ensemble. Make sure that they cannot come back.
//
// # Sessions and locks
//
// Sessions and ephemeral znodes are not recovered. However, a lock holder may
// still be running, and relying on its lease from the old ensemble. To let such
// leases run out, Recover sleeps for the longest timeout of any session in the
// old data. It ignores the sessions of the surviving member's own process,
// because that process has stopped.
//
// Fencing tokens that are issued after the recovery are normally higher than
// all earlier tokens, as they are after [Member.Restore]. This guarantee
// depends on the clock: the current time in microseconds must be greater than
// the highest zxid ever used. If the members' clocks were ever ahead, the
// highest zxid may be the greater of the two. The new ensemble can then repeat
// tokens that were issued by writes that are now lost. See "If the zxid is
// ahead of the clock" in the [Recovery] guide.
//
// # Errors
//
// If Recover returns nil, Dir contains the new member. If it fails, it leaves
// no new member in Dir, unless the disk fails while Recover syncs and tidies
// the finished directory. Besides the errors of Open and Restore, it can
// return:
//
//   - [ErrNoNode] if the "from" path is neither a member's directory nor a
//     file.
//   - [ErrNodeExists] if Dir already contains a member.
//   - [ErrLocked] if the "from" path is in use, for example by a running
//     member.
//   - [ErrBadArguments] if the old member kept its data in a custom Storage, or
//     if cfg.Storage sets Log or Stable, or has a snapshot store that is not
//     empty.
//
// [Recovery]: https://github.com/zk/zk/blob/main/docs/rare-cases.md#if-the-zxid-is-ahead-of-the-clock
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
	// An earlier call to bootstrapFrom may have crashed after moving the log
	// into Dir, but before moving the stable store. Remove that log, so that
	// Dir is not mistaken for a member's directory below.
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

// checkRecoverable returns an error if a member that is opened with the stores
// in p would not use the data that Recover writes to Dir.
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

// readBackupFile reads a backup in a single pass, so path may be a pipe. It
// reads on a separate goroutine, so that it can return when ctx is done even
// though opening a named pipe cannot be canceled.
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
		if ctx.Err() == nil { // after a cancellation, err would report the closed file as damaged
			return st, err
		}
	case <-ctx.Done():
	}
	return nil, canceled(ctx, "read", path)
}

const errInStorage storageError = "its member kept data in a Config.Storage: " +
	"recover from a backup, or open that member and call RecoverQuorum"

// openSurvivor opens the stores of a stopped member. Unlike openStore, it
// leaves the directory unchanged.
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
	// The recovery reads only the default files in dir. If the member used a
	// custom store (a field of Storage), the recovery can therefore continue in
	// only two cases. Either that store kept its data in the default bolt file,
	// or the recovery does not need its data. For example, snapshots are not
	// needed if the log begins at the first entry.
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

// bootstrapFrom creates a single-member ensemble in cfg.Dir that has the znodes
// of st. It destroys st in the process.
//
// The member is built in a staging directory. Its log is then moved to cfg.Dir,
// and its stable store is moved last, so that a crash at any earlier point
// leaves cfg.Dir without a member.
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
	if err := m.Ready(ctx); err != nil { // a restore needs a leader
		return errors.Join(err, m.Close())
	}
	parts, err := st.IntoParts()
	if err == nil {
		// Pass OpenGate to skip the check of the tree's size limit. Like a
		// restart, a recovery must accept a tree that is above the limit. The
		// limit might also be low at this point, since the old directory still
		// takes up much of the disk.
		//
		// Read the parts through net.Buffers, so that the memory of each part
		// is freed once that part has been read.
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
	// Make the log's move durable first, because the stable store must never
	// exist in Dir without the log.
	if err := raftstore.SyncDir(cfg.Dir); err != nil {
		return err
	}
	if err := busyfile.Rename(filepath.Join(staging, boltName), filepath.Join(cfg.Dir, boltName)); err != nil {
		return errors.Join(err, busyfile.RemoveAll(filepath.Join(cfg.Dir, logName)))
	}
	return raftstore.SyncDir(cfg.Dir)
}
