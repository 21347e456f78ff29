// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
)

const (
	// minLogBytes is the default amount of log between two snapshots while the
	// state is small. For a larger state, see logLimit.
	minLogBytes = 64 << 20

	// After a snapshot, some log is kept so that a member that restarts can
	// catch up from it. The amount is the snapshot's size divided by
	// trailingShare. It grows with the state, because a member with a larger
	// state takes longer to restart, and sending it a snapshot instead costs
	// more. It is only a fraction of the snapshot's size, because every start
	// reads that log, and the disk must hold it.
	trailingShare = 4

	// minShrinkage is the minimum by which the tree's memory must have shrunk
	// before the shrinking triggers a snapshot. See Snapshotter.shrunk.
	minShrinkage = 16 << 20
)

// Snapshotter takes snapshots of the state and compacts the log, so that the
// log stays short.
//
// Invariant: it never begins a snapshot that would not fit on the disk, because
// a snapshot that fails halfway stops the member.
type Snapshotter struct {
	node   *node
	writes *Writer
	space  *Space
	stats  *Counters
	held   *heldSnapshots // nil unless the member has no disk: see snapshot_held.go

	applied      chan struct{}                // capacity 1; signaled when the state has changed
	latest       atomic.Pointer[SnapshotInfo] // the last snapshot that was written or begun
	peak         atomic.Int64                 // the tree's peak memory since that snapshot
	warnedNoRoom logging.Limit
}

// newSnapshotter returns the member's Snapshotter. It must be called before
// raft starts, because it may replace the snapshot store with a wrapper.
func newSnapshotter(n *node, writes *Writer, space *Space, stats *Counters) *Snapshotter {
	s := &Snapshotter{node: n, writes: writes, space: space, stats: stats, applied: make(chan struct{}, 1)}
	if n.store.InMemory {
		s.held = newHeldSnapshots(n)
		n.store.Snapshots = s.held
	}
	return s
}

// Take writes a snapshot now, and then compacts the log.
func (s *Snapshotter) Take() error {
	if err := s.awaitNoRestore(); err != nil {
		return err
	}
	s.space.compacting.lock()
	defer s.space.compacting.unlock()
	if err := s.checkRoom(); err != nil {
		return err
	}
	n, began := s.node, time.Now()
	s.latest.Store(&SnapshotInfo{Zxid: n.zxid()})
	err := s.write()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	info := *s.latest.Load()
	info.Took, info.Err = time.Since(began), err
	if s.held != nil {
		// A member without a disk logs its snapshots only at debug level. They
		// are frequent, so the next one soon makes up for a failure.
		n.log.Debug("snapshot", "zxid", info.Zxid, "err", err)
	} else if err == nil {
		n.log.Info("snapshot", "zxid", info.Zxid, "bytes", info.Bytes, "took", info.Took)
	} else if n.life.Running("") == nil {
		n.log.Warn("snapshot", "err", err)
	}
	if hook := n.cfg.Hooks.SnapshotDone; hook != nil {
		hook(info)
	}
	return err
}

// write asks raft to write a snapshot. It then compacts the log, and shortens
// it further if the disk is short of space.
func (s *Snapshotter) write() error {
	estimate := s.space.footprint()
	s.space.setWriting(true)
	defer s.space.measure()
	defer s.space.setWriting(false)
	if err := s.node.raft.Snapshot().Error(); err != nil {
		return err
	}
	if s.held != nil {
		return s.held.trim(busyTrailingBytes, s.lagBytes())
	}
	s.space.correctEstimate(estimate, s.latest.Load().Bytes)
	if err := s.compactLog(); err != nil {
		return err
	}
	return s.trimLog()
}

// compactLog deletes the log entries that the newest snapshot covers, with two
// exceptions:
//
//   - Every member keeps the most recent entries, for other members that
//     restart or are slightly behind. This includes a follower, because it may
//     be the leader by the time the entries are needed.
//   - A leader also keeps older entries for members that are catching up, up to
//     lagBytes of log.
//
// The most recent entries are those that fit into the snapshot's size divided
// by trailingShare, but at least the last trailingLogs entries. Only trimLog
// deletes more, when disk space is short.
func (s *Snapshotter) compactLog() error {
	n, log := s.node, raftstore.Retention{Store: s.node.store.Store}
	last, _ := n.store.LastIndex()
	to := min(n.store.Covered(), last-min(last, trailingLogs), log.Tail(1, s.space.size()/trailingShare)-1)
	if has := n.laggards.lowest(n.isServer); has <= to && n.leading() {
		// The last entry that the member has is kept too, because raft reads
		// the entry before those that it sends.
		to = min(to, log.Tail(max(has, 1), s.lagBytes())-1)
	}
	return n.store.DeleteRange(0, to)
}

// trimLog deletes more of the log that the newest snapshot covers, as far as
// that is needed to keep enough disk space free.
func (s *Snapshotter) trimLog() error {
	if v, known := s.space.measure(); known {
		return s.node.store.Trim(v.trailing(s.space.size()))
	}
	return nil
}

func (s *Snapshotter) checkRoom() error {
	size := s.space.size()
	err := s.node.store.Room(size)
	if v, known := s.space.measure(); err == nil && known && !v.fits(size) {
		err = fmt.Errorf("%w: it needs about %d bytes, and %d are free", state.ErrNoSpace, size, v.Free)
	}
	if err == nil {
		return nil
	}
	if more, ok := s.warnedNoRoom.Allow(); ok {
		s.node.log.Warn("snapshot postponed: the log keeps growing", "err", err, "more", more)
	}
	return fmt.Errorf("snapshot postponed: %w", err)
}

// logLimit returns how many bytes of log are written between two snapshots. By
// default this is the size of a snapshot, and at least minLogBytes, so that a
// large state is not rewritten for every small change.
//
// If first is true, logLimit returns a fraction of the usual limit, up to the
// whole limit, and the fraction differs between members. The members thus take
// their first snapshots at different times, and stay staggered from then on, so
// that snapshots never slow down a whole quorum at the same time.
func (s *Snapshotter) logLimit(first bool) int64 {
	n, limit := s.node, s.node.cfg.SnapshotBytes
	if limit == 0 {
		limit = max(minLogBytes, s.space.size())
	}
	servers := n.servers()
	if i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == n.cfg.ID }); first && i > 0 {
		limit -= limit / int64(len(servers)) * int64(i)
	}
	return limit
}

// shrunk reports whether the tree's memory has dropped to half of its peak
// since the last snapshot, and by at least minShrinkage. A snapshot is
// worthwhile then, because a restarting member rebuilds the tree by replaying
// the log on top of the last snapshot, and so would need the peak amount of
// memory again.
//
// While a large queue drains, the total size of these extra snapshots is less
// than the size of the queue's backlog.
func (s *Snapshotter) shrunk() bool {
	var now int64
	s.node.machine.ReadAny(func(st *state.State) { now = st.Memory() })
	peak := s.peak.Load()
	if now > peak {
		s.peak.CompareAndSwap(peak, now)
	}
	return peak-now >= max(now, minShrinkage)
}

// awaitApplied lets the snapshot loop sleep while the member is idle. It blocks
// until the state changes, a snapshot is needed to free disk space, or the
// member stops.
func (s *Snapshotter) awaitApplied() {
	select {
	case <-s.applied:
	case <-s.space.due:
		wait.Signal(s.space.due) // put the signal back for the caller
	case <-s.node.life.done():
	}
}

// run is the Snapshotter's main loop. It takes a snapshot whenever the log has
// grown by logLimit, and sooner if disk space is short or the tree has shrunk.
// It also evicts log entries from the store's cache once all members have them.
func (s *Snapshotter) run() {
	if s.held != nil {
		s.runHeld()
		return
	}
	n, store := s.node, s.node.store
	log := raftstore.Retention{Store: store.Store}
	// logLimit staggers the members by lowering the limit for their first
	// snapshots. Ask for that only if this member has no snapshot yet. A member
	// that restarts with a snapshot is already staggered, and the lower limit
	// would make it write a snapshot while it replays its log.
	for first := store.Covered() == 0; ; {
		short := false
		select {
		case <-time.After(wait.UntilTick(time.Second)):
		case <-log.Grown(): // with large values, the log can grow by more than the limit in a second
		case <-s.space.due:
			short = true
		case <-n.life.done():
			return
		}
		applied, replicated := n.applied.Load(), log.Replicated()
		// The last replicated entry stays in the cache, because raft reads that
		// entry whenever it sends the following ones to a member.
		log.Uncache(min(applied, max(replicated, 1)-1))
		limit := s.logLimit(first)
		grown := store.LogBytes() >= limit && store.AppendedBytes()-store.AppendedAt(store.Covered()) >= limit
		shrunk := s.shrunk()
		if !short && !grown && !shrunk {
			if replicated >= applied {
				s.awaitApplied()
			}
			continue
		}
		// There may be nothing new to put in a snapshot. After a start, no
		// entries are applied until a leader reports what is committed.
		if applied > store.Covered() {
			// The tree shrinks on all members at the same time, so they all
			// take a snapshot together. Setting first staggers their following
			// snapshots again.
			first = s.Take() != nil && first || shrunk
		} else if applied == store.Covered() {
			s.trimLog() // the error is ignored, because a failure stops the member
			// trimLog may have signaled s.space.due again, so the loop pauses
			// to avoid spinning.
			wait.Sleep(n.life.ctx, spaceBusyEvery)
		}
	}
}

// awaitNoRestore blocks until no restore from a backup is in progress. If a
// restore has stalled, awaitNoRestore abandons it.
func (s *Snapshotter) awaitNoRestore() error {
	n := s.node
	for {
		ctx, cancel := context.WithTimeout(n.life.ctx, time.Second)
		err := n.await(ctx, func(st *state.State) bool { return !st.Restoring() })
		cancel()
		switch {
		case err == nil:
			return nil
		case n.life.ctx.Err() != nil:
			return state.ErrClosed
		}
		var id uint64
		var stalled bool
		if now, ok := n.machine.ContinuedStamp(); ok {
			n.machine.ReadAny(func(st *state.State) { id, stalled = st.Abandoned(now) })
		}
		if stalled {
			s.writes.AbandonRestore(id)
		}
	}
}

// freeze begins a snapshot by freezing the current state. It runs on raft's
// goroutine.
//
// A snapshot is not always possible:
//
//   - freeze fails if the first epoch entry has not been applied yet, because
//     the store cannot have a snapshot that ends at the log's first entry.
//   - freeze fails while a restore is in progress, because the parts of the
//     backup that have arrived so far are stored only in the log.
func (s *Snapshotter) freeze() (_ raft.FSMSnapshot, err error) {
	s.node.machine.ReadAny(func(st *state.State) {
		if st.Cluster == "" {
			err = raft.ErrNothingNewToSnapshot
		} else if st.Restoring() {
			err = state.ErrStaged
		} else {
			s.peak.Store(st.Memory())
		}
	})
	if err != nil {
		return nil, err
	}
	frozen := &snapshot{owner: s, frozen: s.node.machine.Freeze()}
	frozen.size = sync.OnceValues(frozen.measure)
	frozen.users.Add(1)
	return frozen, nil
}

// snapshot is a frozen copy of the state. It implements raft.FSMSnapshot.
type snapshot struct {
	owner  *Snapshotter
	frozen *state.Frozen
	users  atomic.Int32          // counts raft and, without a disk, heldSnapshots and each reader
	size   func() (int64, error) // returns the size of the encoded snapshot
}

// Persist writes the snapshot to sink. On a member without a disk, it keeps the
// frozen state in memory instead (see snapshot_held.go). If Persist fails, it
// leaves no snapshot behind.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	o, began := s.owner, time.Now()
	var size int64
	var err error
	if o.held != nil {
		size, err = o.space.size(), o.held.hold(s, sink)
	} else if size, err = s.encode(sink); err == nil {
		err = sink.Close()
	} else {
		err = errors.Join(err, sink.Cancel())
	}
	o.latest.Store(&SnapshotInfo{Zxid: s.frozen.Zxid, Bytes: size})
	if err == nil {
		o.stats.Snapshots.Add(time.Since(began))
	}
	return err
}

func (s *snapshot) encode(w io.Writer) (bytes int64, err error) {
	n := s.owner.node
	locked := func(fn func()) { n.machine.ReadAny(func(*state.State) { fn() }) }
	return s.frozen.Write(&stoppable{w, n.life.done()}, locked)
}

func (s *snapshot) measure() (bytes int64, err error) {
	err = raftstore.Protect(func() (err error) { bytes, err = s.encode(io.Discard); return err })
	return bytes, err
}

// Release drops one reference to the snapshot. The last call frees the old
// versions of changed data that the state has kept for the snapshot.
func (s *snapshot) Release() {
	if s.users.Add(-1) == 0 {
		s.owner.node.machine.Release(s.frozen.View)
	}
}

// readSnapshot decodes a snapshot, using all CPUs in parallel.
func readSnapshot(r io.Reader) (*state.State, error) {
	return state.ReadSnapshotWith(r, func(job func() error) func() error {
		done := make(chan error, 1)
		go func() { done <- raftstore.Protect(job) }()
		return func() error { return <-done }
	})
}

// stoppable is a writer that fails once the member stops.
type stoppable struct {
	w    io.Writer
	stop <-chan struct{}
}

func (s *stoppable) Write(p []byte) (int, error) {
	select {
	case <-s.stop:
		return 0, state.ErrClosed
	default:
		return s.w.Write(p)
	}
}

// lagBytes returns how many bytes of log a leader keeps for members that are
// behind. If a member lacks more than that, it is cheaper to send it a
// snapshot.
func (s *Snapshotter) lagBytes() int64 {
	return max(minLogBytes, s.space.size(), s.node.cfg.SnapshotBytes)
}
