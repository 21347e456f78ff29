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

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// minLogBytes is how much log there is between snapshots of a small state.
	minLogBytes = 64 << 20

	// trailingShare is how many times larger a snapshot is than the log that stays
	// after it. A larger state takes longer to restart, and costs more to send.
	// But each start reads that log, and the disk must hold it.
	trailingShare = 4

	// minShrinkage is how much memory a tree must have lost to be worth a snapshot.
	minShrinkage = 16 << 20
)

// Snapshotter writes snapshots, and so keeps the log short.
//
// Invariant: it begins no snapshot that does not fit on the disk, because one that
// fails half way stops the member.
type Snapshotter struct {
	node   *node
	writes *Writer
	space  *Space
	stats  *Counters
	held   *heldSnapshots // nil if snapshots are written

	applied      chan struct{}                // capacity 1: the state has changed
	latest       atomic.Pointer[SnapshotInfo] // the last snapshot that was written or begun
	peak         atomic.Int64                 // the most memory that the tree has taken since then
	warnedNoRoom logging.Limit
}

// newSnapshotter must run before raft starts, because it may wrap the store's
// snapshots.
func newSnapshotter(n *node, writes *Writer, space *Space, stats *Counters) *Snapshotter {
	s := &Snapshotter{node: n, writes: writes, space: space, stats: stats, applied: make(chan struct{}, 1)}
	if n.store.InMemory {
		s.held = newHeldSnapshots(n)
		n.store.Snapshots = s.held
	}
	return s
}

// Take writes a snapshot now, and drops the log before it.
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
		// Held snapshots are frequent, and the next soon makes up for one that has failed.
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

// write has raft write a snapshot, and cuts the log to what the disk can afford.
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

// compactLog deletes the entries that the newest snapshot covers, with two
// exceptions. The trailing ones stay for members that restart or are a little
// behind, also on a follower, which may lead by then. And a leader keeps up to
// lagBytes for the members that are catching up.
func (s *Snapshotter) compactLog() error {
	n, log := s.node, raftstore.Retention{Store: s.node.store.Store}
	last, _ := n.store.LastIndex()
	to := min(n.store.Covered(), last-min(last, trailingLogs), log.Tail(1, s.space.size()/trailingShare)-1)
	if has := n.laggards.lowest(n.isServer); has <= to && n.leading() {
		// Raft also reads the entry before those that it sends.
		to = min(to, log.Tail(max(has, 1), s.lagBytes())-1)
	}
	return n.store.DeleteRange(0, to)
}

// trimLog deletes as much of the log before the snapshot as the disk needs.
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

// logLimit returns how much log is written between snapshots. That is as much as a
// snapshot takes, so a large state is not rewritten for every small change. Each
// member takes its first snapshot after another fraction of that. So they take
// turns from then on, and a quorum is never slowed down at once.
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

// shrunk reports whether the tree has shrunk to half of its peak. A start builds the
// tree from the snapshot and the log, so until the next snapshot it needs the peak's memory.
func (s *Snapshotter) shrunk() bool {
	var now int64
	s.node.machine.Read(func(st *state.State) { now = st.Memory() })
	peak := s.peak.Load()
	if now > peak {
		s.peak.CompareAndSwap(peak, now)
	}
	return peak-now >= max(now, minShrinkage)
}

// awaitApplied lets an idle member's loop sleep until its state changes.
func (s *Snapshotter) awaitApplied() {
	select {
	case <-s.applied:
	case <-s.space.due:
		wait.Signal(s.space.due) // put the signal back for the caller
	case <-s.node.life.done():
	}
}

// run takes a snapshot whenever the log has grown enough, and sooner if the disk
// needs it or the tree has shrunk. It also takes the entries that all members have
// out of the cache.
func (s *Snapshotter) run() {
	if s.held != nil {
		s.runHeld()
		return
	}
	n, store := s.node, s.node.store
	log := raftstore.Retention{Store: store.Store}
	// A member that restarts keeps its turn. Otherwise it would write a snapshot
	// while it replays its log.
	for first := store.Covered() == 0; ; {
		short := false
		select {
		case <-time.After(wait.UntilTick(time.Second)):
		case <-log.Grown(): // large values can add more than the limit in a second
		case <-s.space.due:
			short = true
		case <-n.life.done():
			return
		}
		applied, replicated := n.applied.Load(), log.Replicated()
		// Raft reads the last entry that a member has, whenever it sends the next ones.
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
		// After a start nothing new is applied until a leader says what is committed.
		if applied > store.Covered() {
			// All members see the tree shrink at once, so they have to find their turns again.
			first = s.Take() != nil && first || shrunk
		} else if applied == store.Covered() {
			s.trimLog() // a failure stops the member
			// trimLog may have signaled due again, and the loop must not spin.
			wait.Sleep(n.life.ctx, spaceBusyEvery)
		}
	}
}

// awaitNoRestore waits until no backup is on its way into the state. It abandons a
// restore that has stalled.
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
		stalled, now := false, n.machine.Now()
		n.machine.Read(func(st *state.State) { id, stalled = st.Abandoned(now) })
		if stalled {
			s.writes.AbandonRestore(id)
		}
	}
}

// freeze begins a snapshot, on raft's goroutine. There is none before the first
// epoch, because the store cannot end a snapshot at the log's first entry. Nor is
// there one during a restore, whose parts are only in the log.
func (s *Snapshotter) freeze() (_ raft.FSMSnapshot, err error) {
	s.node.machine.Read(func(st *state.State) {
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

// snapshot is the state as it was when it was frozen.
type snapshot struct {
	owner  *Snapshotter
	frozen *state.Frozen
	users  atomic.Int32          // counts raft and, for a held snapshot, its store and its readers
	size   func() (int64, error) // of its encoding
}

// Persist writes the snapshot, or holds it. An error leaves none behind.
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
	locked := func(fn func()) { n.machine.Read(func(*state.State) { fn() }) }
	return s.frozen.Write(&stoppable{w, n.life.done()}, locked)
}

func (s *snapshot) measure() (bytes int64, err error) {
	err = raftstore.Protect(func() (err error) { bytes, err = s.encode(io.Discard); return err })
	return bytes, err
}

// Release frees the old content that was kept for the snapshot, once its last
// user has called it.
func (s *snapshot) Release() {
	if s.users.Add(-1) == 0 {
		s.owner.node.machine.Release(s.frozen.View)
	}
}

// readSnapshot decodes a snapshot on all processors.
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

// lagBytes returns how much log a leader keeps for members that are behind.
// Beyond that it is cheaper to send them a snapshot.
func (s *Snapshotter) lagBytes() int64 {
	return max(minLogBytes, s.space.size(), s.node.cfg.SnapshotBytes)
}
