// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// Snapshot takes a snapshot now and lets go of the log before it.
func (e *Ensemble) Snapshot() error {
	if err := e.awaitUnstaged(); err != nil {
		return err
	}
	e.space.compacting.Lock()
	defer e.space.compacting.Unlock()
	if err := e.room(); err != nil {
		return err
	}
	began := time.Now()
	e.persisted.Store(&SnapshotInfo{Zxid: e.Applied()})
	err := e.writeSnapshot()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	info := *e.persisted.Load()
	info.Took, info.Err = time.Since(began), err
	if err == nil {
		e.log.Info("snapshot", "zxid", info.Zxid, "bytes", info.Bytes, "took", info.Took)
	} else if e.Running("") == nil {
		e.log.Warn("snapshot", "err", err)
	}
	if hook := e.cfg.Hooks.SnapshotDone; hook != nil {
		hook(info)
	}
	return err
}

// writeSnapshot has raft write a snapshot, and cuts the log down to what the
// disk can afford.
func (e *Ensemble) writeSnapshot() error {
	s := e.space
	estimate := e.size() - s.unmeasured.Load()
	s.setWriting(true)
	defer e.measureSpace()
	defer s.setWriting(false)
	if err := e.raft.Snapshot().Error(); err != nil {
		return err
	}
	s.unmeasured.Store(max(e.persisted.Load().Bytes-estimate, 0))
	return e.trimLog()
}

// trimLog deletes as much of the log before the snapshot as the disk needs.
func (e *Ensemble) trimLog() error {
	if v, known := e.measureSpace(); known {
		return e.store.Trim(v.trailing(e.size()))
	}
	return nil
}

// snapshotLags reports whether a snapshot would have more than the last one.
// After a start it would not, until a leader has said what is committed.
func (e *Ensemble) snapshotLags() bool { return e.applied.Load() > e.store.Covered() }

// room asks whether there is room for a snapshot: one that fails on the way ends the member.
func (e *Ensemble) room() error {
	size := e.size()
	err := e.store.Room(size)
	if v, known := e.measureSpace(); err == nil && known && !v.fits(size) {
		err = fmt.Errorf("%w: it takes about %d bytes, and %d are free", state.ErrNoSpace, size, v.Free)
	}
	if err == nil {
		return nil
	}
	if quiet, ok := e.noRoom.Tell(); ok {
		e.log.Warn("snapshot is put off: the log goes on growing", "err", err, "more", quiet)
	}
	return fmt.Errorf("snapshot put off: %w", err)
}

// leastLog is how much log there is between snapshots if the state is small.
const leastLog = 64 << 20

// logBound is how much log is written between snapshots: as much as a snapshot takes, so that a large state is not written for every little
// change. The first one comes sooner, on each member after another part of that, and so do all that follow: while a member writes its snapshot,
// the others answer quickly.
func (e *Ensemble) logBound(first bool) int64 {
	bound := e.cfg.SnapshotBytes
	if bound == 0 {
		bound = max(leastLog, e.size())
	}
	if !first {
		return bound
	}
	servers := e.configuration()
	for i, s := range servers {
		if string(s.ID) == e.cfg.ID {
			return bound - bound/int64(len(servers))*int64(i)
		}
	}
	return bound
}

// compact takes a snapshot whenever the log has grown enough since the last one,
// and sooner if the disk needs it.
func (e *Ensemble) compact() {
	tick := time.NewTicker(time.Second)
	for first := true; ; {
		select {
		case <-tick.C:
			bound := e.logBound(first)
			if e.store.LogBytes() < bound || e.store.AppendedBytes()-e.store.AppendedAt(e.store.Covered()) < bound {
				continue
			}
		case <-e.space.due:
		case <-e.stop:
			return
		}
		if e.snapshotLags() {
			first = e.Snapshot() != nil && first
		} else if e.applied.Load() == e.store.Covered() {
			e.trimLog()                   // a failure ends the member
			Pause(e.life, spaceBusyEvery) // its measurement may have asked again
		}
	}
}

// AbandonRestore frees what has come of a restore. If it does not come through the state does so by itself, later.
func (e *Ensemble) AbandonRestore(id uint64) {
	e.Enqueue(e.life, NewCall(state.AppendRequest(nil, &state.Request{Kind: state.ReqAbandon, Restore: id})), false)
}

// awaitUnstaged returns when no backup is on its way into the state. One that nobody brings to its end is dropped.
func (e *Ensemble) awaitUnstaged() error {
	for {
		ctx, cancel := context.WithTimeout(e.life, time.Second)
		err := e.machine.Wait(ctx, e.stop, func(st *state.State) bool { return !st.Restoring() })
		cancel()
		switch {
		case err == nil:
			return nil
		case e.life.Err() != nil: // whatever ended the wait in the same moment
			return state.ErrClosed
		}
		var id uint64
		stale := false
		now := e.machine.Now()
		e.machine.Read(func(st *state.State) { id, stale = st.Abandoned(now) })
		if stale {
			e.AbandonRestore(id)
		}
	}
}
