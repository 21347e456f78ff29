// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"io"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Backup writes the whole state as of one zxid to w, in the format of
// snapshots, and returns that zxid. Writes continue meanwhile. It leaves out
// the passwords and identities of sessions, so that a backup cannot be used to
// take over a session. Errors: [ErrStream] with the error of w, [ErrUnavailable]
// with ctx's.
func (m *Member) Backup(ctx context.Context, w io.Writer) (Zxid, error) {
	var zxid Zxid
	err := m.adminCall(ctx, "backup", unless(w != nil, "nil writer"), func() (err error) {
		zxid, err = m.writeBackup(ctx, w)
		return err
	})
	return zxid, err
}

func (m *Member) writeBackup(ctx context.Context, w io.Writer) (Zxid, error) {
	if !m.ensemble.Reads.Current() { // a member that has never caught up may have no data at all
		if err := m.sessions.AwaitCommitted(ctx, "backup", ""); err != nil {
			return 0, public(err)
		}
	}
	frozen := m.replica.Freeze()
	defer m.replica.Release(frozen.View)
	frozen.ForgetSecrets()
	locked := func(read func()) { m.replica.Read(func(*state.State) { read() }) }
	size, err := frozen.Write(&stream{ctx, w, nil}, locked)
	if err != nil {
		return 0, streamError(ctx, "backup", err)
	}
	if size > state.RestoreMax {
		m.log.Warn("the backup is larger than 8 GiB, so Restore would refuse it: make the tree smaller", "bytes", size)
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

func streamError(ctx context.Context, op string, err error) error {
	if ctx.Err() != nil {
		return canceled(ctx, op, "")
	}
	return &Error{Op: op, Code: ErrStream, Err: err}
}

// Restore replaces all znodes by those of a backup, on every member at once or
// on none. You can call it on any member, with a backup of this ensemble or of
// another. The ensemble keeps its id, its members and their configuration.
//
// Every session ends with [ErrSessionExpired]. The backup's own sessions and
// ephemerals do not come back. Watchers first get the differences as events.
// Znodes keep the zxids and versions of the backup. But new zxids, and so
// fencing tokens, are above all that either ensemble has given out, provided
// that the clocks are right.
//
// No lock gets a second holder: new sessions wait until the leases of the old
// ones are over. Members and their connected Remotes confirm that at once. For
// an owner that is partitioned, or a client of ZooKeeper or HTTP, it takes up
// to its session's timeout. Restore waits for that too. If ctx ends only then,
// it returns nil: the backup is restored, and the ensemble waits by itself.
//
// Until all members are upgraded, Restore kills all sessions first, as [Member.KillSession]
// does, and waits until they have expired. If it fails after that, its error says
// so. No other failure changes anything.
//
// The backup is one of [Member.Backup] or of zkctl backup, compressed with gzip
// or not. zkctl's has no versions and no quotas: its znodes start anew, and the
// ensemble keeps its quotas. If it has only a subtree, or no ACLs, Restore
// fails with [ErrBadArguments], because the rest would be lost.
//
// Restore reads and checks the whole backup, of at most 8 GiB, before it changes
// anything. Every member then holds it in memory beside the present tree. A backup
// fails with [ErrNoSpace] if it exceeds both that tree and a limit of
// [Config.MaxDataBytes], by more than an eighth of the limit or 32 MiB. It also does if
// the two trees do not fit into a voter's container or machine: then purge the present
// one first.
//
// Writes wait while members take the backup over. Only one restore can be in
// progress at a time, and others are refused with [ErrThrottled]. Errors:
// [ErrDataInconsistency] if the backup is damaged, or is no backup,
// [ErrUnimplemented] if its format is newer, [ErrStream] with the error of r,
// [ErrTooLarge], and those of every write. If MaybeApplied is true, it may still
// take effect.
func (m *Member) Restore(ctx context.Context, r io.Reader) (err error) {
	return m.adminCall(ctx, "restore", unless(r != nil, "nil reader"), func() error {
		parts, err := m.readBackup(ctx, r, m.ensemble.Space.BackupGate(ctx))
		if err != nil {
			return err
		}
		return m.ensemble.Leases.Restore(ctx, parts)
	})
}

// readBackup reads a backup to its end and returns it in parts, if it is whole and fits.
// One of a newer format than this ensemble has yet is put into the one that all
// its members know.
func (m *Member) readBackup(ctx context.Context, r io.Reader, limits *ensemble.BackupGate) ([][]byte, error) {
	src := &source{r: &stream{ctx, nil, r}}
	b, err := backup.ReadWithin(src, limits)
	if errors.Is(err, ErrNoSpace) && src.err == nil {
		io.Copy(io.Discard, src) // the refusal says how large the whole backup is
	}
	switch {
	case src.err != nil:
		return nil, streamError(ctx, "restore", src.err)
	case src.size > state.RestoreMax:
		return nil, reject("restore", "", ErrTooLarge, "the backup is larger than 8 GiB")
	case errors.Is(err, ErrNoSpace):
		return nil, public(limits.Refuse(src.size, err))
	case err != nil:
		return nil, public(zkerr.Unreadable("restore", err))
	}
	var format uint64
	var now int64
	var reserved []state.Record
	m.replica.Read(func(t *state.State) { format, now, reserved = t.Format, t.Now, t.Records(backup.Reserved) })
	st, err := b.Replacement(reserved, now)
	if err != nil {
		return nil, public(zkerr.Unreadable("restore", err))
	}
	if err := limits.Tree(st.Cost()); err != nil { // zkctl's backup has only now become a tree
		return nil, public(limits.Refuse(src.size, err))
	}
	if path := st.LongPath(); path != "" && format < state.FormatLarge {
		return nil, reject("restore", path, ErrUnimplemented, "so long a path needs format 8: upgrade all members")
	}
	if st.Format > format {
		st.ToFormat(format)
	}
	parts, err := st.IntoParts()
	if err != nil {
		return nil, &Error{Op: "restore", Code: ErrSystem, Err: err}
	}
	return parts, nil
}

// Messages in this file spell out this limit, so a change of it must not compile.
var _ = [1]struct{}{}[state.RestoreMax^8<<30]

// source counts what is read from it.
type source struct {
	r    io.Reader
	size int64
	err  error // the error that r has returned, unless that is io.EOF
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.size += int64(n)
	if s.size > state.RestoreMax {
		return n, ErrTooLarge
	}
	if err != nil && err != io.EOF {
		s.err = err
	}
	return n, err
}
