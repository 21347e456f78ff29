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
	if err := e.room(); err != nil {
		return err
	}
	began := time.Now()
	e.persisted.Store(&SnapshotInfo{Zxid: e.Applied()})
	err := e.raft.Snapshot().Error()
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

// room asks whether there is room for a snapshot: one that fails on the way ends the member.
func (e *Ensemble) room() error {
	err := e.store.Room(e.size())
	if err == nil {
		return nil
	}
	if quiet, ok := e.noRoom.Tell(); ok {
		e.log.Warn("snapshot is put off: the log goes on growing", "err", err, "more", quiet)
	}
	return fmt.Errorf("snapshot put off: %w", err)
}

// size is about how many bytes a snapshot takes.
func (e *Ensemble) size() (bytes int64) {
	const each = 64 // of a znode besides its path and data, or so
	e.machine.Read(func(st *state.State) {
		s := st.Size()
		bytes = s.Bytes + each*int64(s.Znodes)
	})
	return bytes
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

// compact takes a snapshot whenever enough log has been written, or as soon as it can be taken after that.
func (e *Ensemble) compact() {
	tick := time.NewTicker(time.Second)
	done, first := -e.store.LogBytes(), true // bytes that the last snapshot covers
	for {
		select {
		case <-tick.C:
			if written := e.store.AppendedBytes(); written-done >= e.logBound(first) && e.Snapshot() == nil {
				done, first = written, false
			}
		case <-e.stop:
			return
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
