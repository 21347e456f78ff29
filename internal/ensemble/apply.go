// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// Machine has the state and its lock, carries out what was agreed on, and tells whoever watches. What changes the state is
// called by one goroutine, in the order of the log, and so is Freeze.
type Machine interface {
	// Read calls fn under the read lock.
	Read(fn func(*state.State))

	// Wait returns once reached holds, which is asked under the read lock whenever something has changed. Closing stop ends it with
	// ErrClosed.
	Wait(ctx context.Context, stop <-chan struct{}, reached func(*state.State) bool) error

	// Wake has everybody who waits look again.
	Wake()

	// Lead begins a leadership.
	Lead(state.Epoch, state.Stamp)

	// Configure takes over who belongs to the ensemble. shown tells whether it shows under a zxid that was shown with something else.
	Configure([]state.Server) (shown bool)

	// Apply carries out some more of a frame. An error means that the state cannot be trusted any more.
	Apply(*Work) error

	// Replace puts a state from a snapshot in the place of this one.
	Replace(*state.State)

	// Freeze makes a picture of the state, and Thaw lets go of what was kept for one.
	Freeze() *state.Frozen
	Thaw(*state.View)

	// Checkpoint is the newest digest of the state.
	Checkpoint() state.Checkpoint

	// Now is the newest stamp, carried on by the local clock.
	Now() int64
}

// Work is a frame that is being applied, a part at a time, so that nobody waits long for the lock.
type Work struct {
	Frame *state.Frame
	Stamp state.Stamp
	Own   bool // callers of this member wait for it; Apply unsets it for a frame that must not be applied again

	Outcomes []state.Outcome  // of the requests that are applied by now
	Gone     map[int][]string // ephemerals that went with the sessions that these requests ended, where somebody asks for that
	Over     bool             // nothing is left to do
}

// applier is raft's state machine. It reads the log's entries, has the machine carry them out, and hands on the results.
type applier struct {
	e      *Ensemble
	failed error     // belongs to raft's goroutine
	news   *raft.Log // the newest entry under way, until the others have been told of it; belongs to raft's goroutine
}

// reshaped is what is remembered of the newest configuration entry that was applied: see reshape.
type reshaped struct {
	index uint64
	twice bool // the config znode shows something else under the same zxid than before
}

// Apply is never called: raft uses ApplyBatch.
func (a *applier) Apply(l *raft.Log) any { return a.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies committed entries in order. It never panics and answers every entry; after a failure it
// changes nothing any more.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	last := logs[len(logs)-1]
	a.news = last
	for _, l := range logs {
		if a.failed != nil {
			break
		}
		if a.failed = a.entry(l); a.failed != nil {
			a.e.fail(a.failed)
		}
	}
	if a.failed == nil {
		a.tell("")
		a.e.applied.Store(last.Index)
		a.e.machine.Wake()
		a.e.store.Applied(last.Index)
	}
	return make([]any, len(logs))
}

// tell has the others told of what is committed, once for each batch: when this member shows a first part of it, and before anybody
// is answered. The member whose callers wait for it comes last.
func (a *applier) tell(origin string) {
	if a.news != nil {
		a.e.notify(a.news, origin)
		a.news = nil
	}
}

func (a *applier) entry(l *raft.Log) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &Error{Op: "apply", Code: state.ErrSystem, Err: fmt.Errorf("entry %d: %v\n%s", l.Index, p, debug.Stack())}
		}
	}()
	if l.Type == raft.LogConfiguration {
		servers := Servers(l)
		twice := a.e.machine.Configure(servers)
		a.e.shape.Store(&reshaped{l.Index, twice})
		a.e.afterConfig(servers)
		return nil
	}
	st, err := state.ReadStamp(l.Extensions)
	if err == nil {
		st.Term = l.Term
		if len(l.Data) > 0 && l.Data[0] == state.CommandEpoch {
			err = a.epoch(l.Data, st)
		} else {
			err = a.frame(l.Data, st)
			if l.Index > a.e.old {
				a.e.stats.Propagation.Add(time.Duration(a.e.cfg.Now().UnixMilli()-st.Now) * time.Millisecond)
			}
		}
	}
	if err != nil {
		code := state.ErrSystem
		switch {
		case errors.Is(err, state.ErrFormat):
			code = state.ErrUnimplemented
		case errors.Is(err, state.ErrInconsistent):
			code = state.ErrInconsistent
		}
		return &Error{Op: "apply", Code: code, Err: fmt.Errorf("entry %d: %w", l.Index, err)}
	}
	return nil
}

// Servers reads a configuration entry.
func Servers(l *raft.Log) (servers []state.Server) {
	for _, s := range raft.DecodeConfiguration(l.Data).Servers {
		servers = append(servers, state.Server{ID: string(s.ID), Voter: isVoterSuffrage(s)})
	}
	return servers
}

func (a *applier) epoch(data []byte, st state.Stamp) error {
	e, err := state.ReadEpoch(data)
	if err != nil {
		return err
	}
	a.e.machine.Lead(e, st)
	a.e.afterEpoch(st.Term)
	return nil
}

func (a *applier) frame(data []byte, st state.Stamp) error {
	fr, err := state.ReadFrame(data)
	if err != nil {
		return err
	}
	began := time.Now()
	w := Work{Frame: &fr, Stamp: st, Own: fr.Origin == a.e.cfg.ID && fr.Incarnation == a.e.store.Incarnation, Outcomes: make([]state.Outcome, 0, len(fr.Requests))}
	for !w.Over {
		from := len(w.Outcomes)
		if err := a.e.machine.Apply(&w); err != nil {
			return err
		}
		a.tell(fr.Origin)
		if w.Own {
			a.e.current.Store(true) // it has all that was acknowledged before it sent this
			a.e.writes.applied(fr.Number, from, w.Outcomes[from:], w.Gone, w.Over)
		}
	}
	a.e.stats.Apply.Add(time.Since(began))
	return nil
}

// Snapshot freezes the state; Persist streams it later, beside further writes. Before the first epoch there is only the
// configuration, the log's first entry: a snapshot must not end there, see raftstore's GetLog.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if a.failed != nil {
		return nil, a.failed
	}
	var err error
	a.e.machine.Read(func(st *state.State) {
		if st.Cluster == "" {
			err = raft.ErrNothingNewToSnapshot
		} else if st.Restoring() {
			err = state.ErrStaged // snapshots do not have it: members that start from one would not know it
		}
	})
	if err != nil {
		return nil, err
	}
	return &picture{a.e, a.e.machine.Freeze()}, nil
}

// picture is the state as it was when it was frozen.
type picture struct {
	e      *Ensemble
	frozen *state.Frozen
}

// Persist writes the picture; an error leaves no snapshot behind.
func (p *picture) Persist(sink raft.SnapshotSink) error {
	began := time.Now()
	n, err := p.frozen.Write(&stoppable{sink, p.e.stop}, func(fn func()) { p.e.machine.Read(func(*state.State) { fn() }) })
	p.e.persisted.Store(&SnapshotInfo{Zxid: p.frozen.Zxid, Bytes: n})
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	p.e.stats.Snapshots.Add(time.Since(began))
	return nil
}

// Release lets go of what was kept for the picture.
func (p *picture) Release() { p.e.machine.Thaw(p.frozen.View) }

// stoppable makes writing a snapshot end when the member does.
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

// Restore replaces the state. The new one is built and verified aside; on an error the old one stays and the
// member stops. Callers whose frames were jumped over get their results.
func (a *applier) Restore(rc io.ReadCloser) (err error) {
	defer rc.Close()
	if a.failed != nil {
		return a.failed // raft tries an older snapshot where it cannot have the newest
	}
	defer func() {
		if p := recover(); p != nil {
			err = &Error{Op: "restore", Code: state.ErrSystem, Err: fmt.Errorf("%v\n%s", p, debug.Stack())}
		}
		if err != nil {
			a.failed = err
			a.e.fail(err)
		}
	}()
	st, err := state.ReadSnapshot(rc)
	if err != nil {
		return Unreadable("read snapshot", err)
	}
	var answered []state.KeptFrame
	var last uint64
	if o := st.Origin(a.e.cfg.ID); o != nil && o.Incarnation == a.e.store.Incarnation {
		answered, last = o.Kept, o.Last
	}
	servers, term := st.Servers, st.Term
	a.e.machine.Replace(st)
	for _, k := range answered {
		a.e.current.Store(true)
		a.e.writes.applied(k.Number, 0, k.Outcomes, nil, true)
	}
	a.e.writes.jumped(last)
	a.e.afterConfig(servers)
	a.e.afterEpoch(term)
	return nil
}
