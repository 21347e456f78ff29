// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble"
)

// QuorumOptions configures a call to [Member.RecoverQuorum].
type QuorumOptions struct {
	// Lost must list the IDs of exactly those members that do not respond,
	// including observers. By listing them, you confirm that they have stopped
	// and are not merely partitioned. Lost may be empty in a dry run.
	Lost []string

	// MaxTimeout is the longest timeout that any session of the ensemble may
	// have had. After the recovery, new sessions wait this long for the old
	// leases to end. Zero means the largest Config.MaxTimeout among the
	// surviving members. A lower value shortens the wait, but if it is too low,
	// a lock may get a second holder.
	MaxTimeout time.Duration

	// DryRun makes RecoverQuorum report what it would do, without changing
	// anything.
	DryRun bool
}

// RecoveredQuorum describes what [Member.RecoverQuorum] did or, in a dry run,
// would do. Its lists contain member IDs, and are sorted.
type RecoveredQuorum struct {
	Source    string   // the survivor with the newest log, from which all survivors continue
	Survivors []string // the members of the recovered ensemble
	Voters    []string // the survivors that are voters
	Lost      []string // the members that the recovery leaves out

	// The recovery keeps every write up to Zxid. Later writes may be lost, even
	// if they were acknowledged. A dry run may report an earlier Zxid than the
	// actual recovery does. Time is the timestamp of the last log entry on the
	// member that Source names.
	Zxid Zxid
	Time time.Time

	// Wait is how long new sessions must wait before they can open. The delay
	// allows any leases to end that only the lost members knew about.
	// Regardless of Wait, new sessions also wait for the lease of every session
	// that the survivors know about.
	Wait time.Duration
}

// maxLeaseWait is the largest allowed QuorumOptions.MaxTimeout. The limit
// exists because the wait for old leases cannot be shortened once it has begun.
const maxLeaseWait = 24 * time.Hour

// RecoverQuorum forms a new quorum from the members that are still running (the
// survivors), after a majority of the voters has been permanently lost. No
// survivor restarts, and the ensemble keeps its ID. zk never does this
// automatically, because it cannot tell a lost member from a partitioned one.
//
// Call RecoverQuorum on any member that has the data. Call it with DryRun
// first, to learn which members do not respond and which writes may be lost.
// Make sure that those members have stopped, and then call it again with their
// IDs in Lost.
//
// RecoverQuorum returns once the survivors have a leader, and gives up if the
// election takes 30 s. It waits longer for slow disks, and up to
// [Config.DiskTimeout] for a disk that hangs.
//
// # After a recovery
//
// All survivors continue from the newest log among them. The recovered ensemble
// has [Config.Voters] voters or, if that is not set, as many voters as before,
// provided that there are enough survivors.
//
// Writes that only the lost members had are lost. Clients and cursors that have
// seen such a write get [ErrOtherHistory]. New fencing tokens are higher than
// all earlier ones, provided that the clocks are correct.
//
// Every session ends with [ErrSessionExpired], and new sessions cannot open
// until the old leases have ended (see [RecoveredQuorum.Wait]). A change of
// leader restarts that wait. RecoverQuorum itself returns without waiting for
// the old leases.
//
// # If lost members return
//
// A lost member that returns with its data stops with [ErrWiped]. It can join
// again with an empty directory.
//
// A majority of the old voters might in fact still be running, for example
// behind a partition. That old group then grants the same locks as the
// recovered ensemble, until it makes contact with a member of the recovered
// ensemble. From then on, even after a restart, the old group is not ready,
// grants no locks, and fails writes with [ErrClusterMismatch].
//
// To undo a mistaken recovery, stop the recovered members and move their
// directories away. Then call RecoverQuorum on one of the old members that the
// recovery left out. The call works even if those old members have a leader.
//
// If the quorum was recovered on both sides of a partition, one side is chosen
// at random to give way, about 15 s after the partition ends. From then on,
// that side is not ready, grants no locks, and fails writes with
// ErrClusterMismatch.
//
// # Errors
//
// These errors mean that nothing has changed:
//
//   - [ErrHasQuorum] if a survivor knows a leader, or enough voters respond to
//     form a quorum. Survivors take up to 3 s to give up on a lost leader.
//   - [ErrBadArguments] if Lost does not list exactly the members that do not
//     respond, or if MaxTimeout is set and is not between a millisecond and a
//     day.
//   - [ErrReconfigInProgress] if another recovery is in progress.
//   - [ErrNotMember] if this instance has no data.
//   - [ErrUnimplemented] unless all members had been upgraded to a release that
//     has RecoverQuorum.
//
// After [ErrNoQuorumForConfig] or [ErrUnavailable], call RecoverQuorum again,
// because the survivors may already have stopped following the old voters. For
// 10 s, the survivors might reject the second attempt. A recovery that no
// survivor has seen succeed will not complete by itself later.
//
// Survivors that took part in a failed recovery neither follow an old voter nor
// elect a leader. If the lost members return after such a failure, they carry
// on as the old ensemble. Wait until the returned members have a leader, and
// then restart the survivors of the failed recovery with empty directories.
func (m *Member) RecoverQuorum(ctx context.Context, opts QuorumOptions) (RecoveredQuorum, error) {
	const op = "recover quorum"
	var problem string
	switch d := opts.MaxTimeout; {
	case d != 0 && (d < time.Millisecond || d > maxLeaseWait):
		problem = "MaxTimeout is not between a millisecond and a day"
	case slices.ContainsFunc(opts.Lost, func(id string) bool { return id == "" || len(id) > maxIDBytes }):
		problem = "an id in Lost is empty or too long"
	}
	var plan ensemble.RecoveryPlan
	err := m.adminCall(ctx, op, problem, func() (err error) {
		plan, err = m.ensemble.Recovery.Recover(ctx, op, ensemble.RecoveryRequest(opts))
		return err
	}, slog.Any("lost", opts.Lost), slog.Bool("dryRun", opts.DryRun))
	return RecoveredQuorum(plan), err
}
