// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/hosted"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
)

// fsm is the Raft state machine of a running member: package ensemble calls it
// to apply committed log entries to the member's replica. (Recover and Inspect
// work without a running member, and apply entries through
// internal/ensemble/replay.go instead.)
//
// fsm applies about state.Chunk operations each time it holds the replica's
// lock, so that readers never wait long. Before it releases the lock, it
// carries out the side effects of those operations, such as sending watch
// events.
type fsm struct {
	*hosted.Replica // implements the read-only methods of ensemble.Machine

	watches  *watch.Table
	feed     *feed.Ring // nil if the change feed is disabled
	warn     *warnings
	restored func(taken, now int64) // called when a backup has replaced the state; see Ensemble.Restored
	audits   bool                   // whether to collect ended sessions' ephemerals for the audit log
	ttls     atomic.Int64           // number of TTL znodes created

	lowOnNumbers atomic.Pointer[sighting] // the last znode seen to be running out of sequence numbers

	leasesEnd time.Time // see noteLapsing; guarded by the replica's lock
}

var _ ensemble.Machine = (*fsm)(nil)

// slowApply is how long applying one chunk of a batch may take before the
// member logs a warning and calls Hooks.SlowApply.
const slowApply = 100 * time.Millisecond

// Configure implements ensemble.Machine. It applies a new list of members, and
// reports whether the config znode had already been written at the current
// zxid.
func (f *fsm) Configure(servers []state.Server) (shown bool) {
	f.Update(func(l hosted.Locked) {
		st := l.State()
		shown = st.ShownAt() == st.Zxid
		st.Configure(servers)
		f.applyEffects(l, st.Zxid)
	})
	return shown
}

// Lead implements ensemble.Machine. It applies the first log entry of a new
// leader.
func (f *fsm) Lead(e state.Epoch, stamp state.Stamp) {
	f.Update(func(l hosted.Locked) {
		st := l.State()
		first := st.Zxid == 0
		st.Journal.On = f.feed != nil // a quorum recovery deletes ephemerals, which feeds must see
		st.OpenEpoch(e, stamp)
		if first { // a new ensemble: any older feed cursor comes from an earlier ensemble
			f.resetFeed(st)
		}
		l.Stamped(time.Now())
		f.noteLapsing(st)
		if e.Recovery != nil {
			f.watches.AnnounceExpiry(st)
			f.watches.EndGrants(st)
		}
		f.applyEffects(l, st.Zxid)
	})
}

// Replace implements ensemble.Machine. It installs the state from a snapshot,
// and sends watchers events for the differences between the old state and the
// new one.
func (f *fsm) Replace(st *state.State) {
	f.Update(func(l hosted.Locked) {
		f.replaced(l, l.Replace(st))
		l.Wake()
	})
}

// Apply implements ensemble.Machine. It applies the next chunk of the batch in
// w, and sets w.Over when nothing is left to apply.
func (f *fsm) Apply(w *ensemble.Work) (err error) {
	from := len(w.Outcomes)
	if restoresNext(w) {
		// Decode the backup before taking the write lock. Decoding is slow, and
		// changes nothing that readers can see.
		var st *state.State
		f.ReadAny(func(now *state.State) { st = now })
		if err := st.Prepare(); err != nil {
			return err
		}
	}
	began := time.Now()
	f.Update(func(l hosted.Locked) {
		l.State().Journal.On = f.feed != nil
		if from == 0 {
			if err = f.beginBatch(l, w, began); err != nil || w.Over {
				return
			}
		}
		f.applyChunk(l, w)
		l.Wake()
	})
	if took := time.Since(began); err == nil && took > slowApply && len(w.Outcomes) > from {
		f.warn.slowApply(took, w.Outcomes[len(w.Outcomes)-1].Zxid)
	}
	return err
}

// restoresNext reports whether the next request in w replaces the state with a
// backup.
func restoresNext(w *ensemble.Work) bool {
	return len(w.Outcomes) < len(w.Batch.Requests) && state.Restores(w.Batch.Requests[len(w.Outcomes)])
}

// beginBatch prepares the state for a new batch. It adopts the time and format
// that the leader stamped on the log entry, and compares the leader's digest
// with this member's. If the batch is a duplicate, or must not be applied for
// another reason, beginBatch sets w.Over so that the batch is skipped.
func (f *fsm) beginBatch(l hosted.Locked, w *ensemble.Work, now time.Time) error {
	st := l.State()
	st.Advance(w.Stamp)
	f.publish(st) // an upgrade of the state's format may have raised the zxid
	l.Stamped(now)
	if err := l.CompareCheckpoint(w.Stamp.Check); err != nil {
		return err
	}
	if !st.Begin(w.Batch) {
		w.Own, w.Over = false, true
	}
	if w.Own {
		l.StampIsRecent()
	}
	return nil
}

// applyChunk applies the next requests of a batch, up to about state.Chunk
// operations. A request that restores a backup must be the first of its chunk,
// so that Apply can decode the backup before it takes the write lock.
// applyChunk therefore stops when it reaches such a request later in a chunk.
func (f *fsm) applyChunk(l hosted.Locked, w *ensemble.Work) {
	st, requests := l.State(), w.Batch.Requests
	for weight := 0; len(w.Outcomes) < len(requests) && weight < state.Chunk && (weight == 0 || !restoresNext(w)); {
		raw := requests[len(w.Outcomes)]
		out := st.Apply(raw, w.Batch.Origin, w.Stamp)
		weight += max(1, len(out.Steps), len(st.Changes)/2)
		if w.Own && (state.Sweeps(raw) || f.audits && len(st.Ended) > 0) {
			if w.Gone == nil {
				w.Gone = map[int][]string{}
			}
			w.Gone[len(w.Outcomes)] = st.DeletedPaths()
		}
		w.Outcomes = append(w.Outcomes, out)
		f.applyEffects(l, out.Zxid)
	}
	w.Over = len(w.Outcomes) == len(requests)
	if w.Over {
		st.Keep(w.Batch, w.Outcomes)
		if len(w.Outcomes) > 0 {
			l.AddCheckpoint()
		}
	}
}

// changesKept limits the memory that the buffer of changes keeps between
// requests. The buffer is reused if its capacity is at most changesKept, and is
// released otherwise, because a single transaction can make 40,000 changes. The
// limit is high enough for the transactions of a queue worker that prefetches
// jobs.
const changesKept = 64 * state.Chunk

// applyEffects carries out the side effects of the change that was just applied
// to the state. It publishes to the change feed, sends watch events and reports
// warnings. It ends the affected sessions last, after their events have been
// sent.
func (f *fsm) applyEffects(l hosted.Locked, zxid Zxid) {
	st := l.State()
	if old := st.Replaced; old != nil {
		st.Replaced = nil
		f.replaced(l, old)
		f.restored(st.Taken, st.Now)
	}
	f.publish(st)
	if len(st.Changes) > 0 {
		f.watches.Fire(st.Changes, zxid)
		l.NoteChanges(st.Changes)
	}
	clear(st.Changes)
	if cap(st.Changes) > changesKept {
		st.Changes = nil
	}
	st.Changes = st.Changes[:0]
	if st.OverSoft != "" {
		f.warn.softQuota(st.OverSoft)
		st.OverSoft = ""
	}
	if st.RunsOut != "" {
		f.lowOnNumbers.Store(&sighting{st.RunsOut, time.Now()})
		st.RunsOut = ""
	}
	if st.TTLs > 0 {
		f.ttls.Add(st.TTLs)
		st.TTLs = 0
	}
	for _, id := range st.Ended {
		l.SyncSession(id)
	}
	st.Ended = st.Ended[:0]
}

// replaced is called after a snapshot or a backup has replaced the state. It
// resets the change feed, notifies watchers of the differences between the old
// state and the new one, and ends the sessions that no longer exist.
func (f *fsm) replaced(l hosted.Locked, old *state.State) {
	f.resetFeed(l.State())
	f.watches.FireDifferences(old, l.State())
	l.SyncSessions()
	f.noteLapsing(l.State())
}

// noteLapsing estimates when the leases that a restore or a recovery has ended
// will have run out. Only the leader knows their deadlines, but none is more than
// a full timeout away, even if a new leader has just set them.
func (f *fsm) noteLapsing(st *state.State) {
	if st.Lapsing() > 0 {
		f.leasesEnd = time.Now().Add(time.Duration(st.LongestLease("")) * time.Millisecond)
	}
}

// publish moves the edits of the last request to the change feed.
func (f *fsm) publish(st *state.State) {
	if f.feed != nil {
		f.feed.Append(st.Zxid, &st.Journal)
		st.Journal.Clear(changesKept)
	}
}

func (f *fsm) resetFeed(st *state.State) {
	if f.feed != nil {
		f.feed.Reset(st.Zxid)
	}
}

// ttlsCreated returns how many TTL znodes the applied requests have created.
func (f *fsm) ttlsCreated() int64 { return f.ttls.Load() }
