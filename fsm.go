// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
)

// fsm is the state machine: the only code that applies log entries. It changes
// the replica on behalf of the ensemble, about state.Chunk operations at a
// time, and carries out the effects before it releases the lock.
type fsm struct {
	*hosted.Replica // implements the methods of ensemble.Machine that only read

	watches  *watch.Table
	feed     *feed.Ring // nil if the member keeps none
	warn     *warnings
	restored func(taken, now int64) // a backup has replaced the state; see Ensemble.Restored
	audits   bool                   // report the ephemerals that were deleted with a session
	ttls     atomic.Int64           // TTL znodes created

	lowOnNumbers atomic.Pointer[sighting] // the last state.State.RunsOut
}

var _ ensemble.Machine = (*fsm)(nil)

// slowApply is how long one chunk may take before it is reported.
const slowApply = 100 * time.Millisecond

// Configure implements ensemble.Machine.
func (f *fsm) Configure(servers []state.Server) (shown bool) {
	f.Update(func(l hosted.Locked) {
		st := l.State()
		shown = st.ShownAt() == st.Zxid
		st.Configure(servers)
		f.applyEffects(l, st.Zxid)
	})
	return shown
}

// Lead implements ensemble.Machine.
func (f *fsm) Lead(e state.Epoch, stamp state.Stamp) {
	f.Update(func(l hosted.Locked) {
		st := l.State()
		first := st.Zxid == 0
		st.Journal.On = f.feed != nil // a recovery deletes ephemerals
		st.OpenEpoch(e, stamp)
		if first { // an older cursor is from an earlier ensemble
			f.resetFeed(st)
		}
		l.Stamped(time.Now())
		if e.Recovery != nil {
			f.watches.AnnounceExpiry(st)
			f.watches.EndGrants(st)
		}
		f.applyEffects(l, st.Zxid)
	})
}

// Replace implements ensemble.Machine. Watchers get the differences as events.
func (f *fsm) Replace(st *state.State) {
	f.Update(func(l hosted.Locked) {
		f.replaced(l, l.Replace(st))
		l.Wake()
	})
}

// Apply implements ensemble.Machine.
func (f *fsm) Apply(w *ensemble.Work) (err error) {
	from := len(w.Outcomes)
	if restoresNext(w) {
		// Decoding a backup takes long, and touches nothing that readers see.
		var st *state.State
		f.Read(func(now *state.State) { st = now })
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

// restoresNext reports whether the next request replaces the state by a backup.
func restoresNext(w *ensemble.Work) bool {
	return len(w.Outcomes) < len(w.Batch.Requests) && state.Restores(w.Batch.Requests[len(w.Outcomes)])
}

// beginBatch takes over the leader's stamp. It ends w if the batch is a repeat,
// or must not be applied.
func (f *fsm) beginBatch(l hosted.Locked, w *ensemble.Work, now time.Time) error {
	st := l.State()
	st.Advance(w.Stamp)
	f.publish(st) // a new format may have raised the zxid
	l.Stamped(now)
	if err := l.CompareCheckpoint(w.Stamp.Check); err != nil {
		return err
	}
	if !st.Begin(w.Batch) {
		w.Own, w.Over = false, true
	}
	return nil
}

// applyChunk applies the next requests of a batch. A restore begins a chunk, so
// that Apply can prepare it.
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

// changesKept bounds the buffer of changes that is kept between requests,
// because one transaction may make 40,000. Those of a prefetching worker fit.
const changesKept = 64 * state.Chunk

// applyEffects carries out the effects of what was applied: events first, then
// the end of sessions.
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

// replaced notifies watchers of the differences between the old state and the
// present one, and ends the sessions that are not there any more.
func (f *fsm) replaced(l hosted.Locked, old *state.State) {
	f.resetFeed(l.State())
	f.watches.FireDifferences(old, l.State())
	l.SyncSessions()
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
