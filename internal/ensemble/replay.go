// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Entry is what one entry of a log says.
type Entry struct {
	Index, Term uint64
	Now         int64          // of the leader's clock, in milliseconds; 0 where raft wrote the entry for itself
	Servers     []state.Server // of an entry that changes the configuration
	Lead        bool           // it opens a leadership
	Batch       state.Batch    // of any other command
	Known       bool           // the state before it is known, so Outcomes is set
	Outcomes    []state.Outcome
}

// Replay applies all entries of a store, committed or not. A member alone cannot
// tell which of its entries were acknowledged.
func Replay(ctx context.Context, s *Store) (st *state.State, term, index uint64, err error) {
	return ReplayEach(ctx, s, nil)
}

// ReplayEach is Replay, and calls visit for every entry, also for those before the
// snapshots. It then applies as many entries as it can, and needs no snapshot if
// the log is complete. If no state fits the last entries, it returns that error
// after the last visit. visit may be nil.
func ReplayEach(
	ctx context.Context, s *Store, visit func(*Entry) error,
) (st *state.State, term, index uint64, err error) {
	st = state.New()
	first, err := s.FirstIndex()
	if err != nil {
		return nil, 0, 0, err
	}
	last, err := s.LastIndex()
	if err != nil {
		return nil, 0, 0, err
	}
	snapshots, err := s.Snapshots.List() // the newest comes first, the order in which raft tries them at a start
	if err != nil {
		return nil, 0, 0, err
	}
	if visit != nil {
		if first == 1 && (len(snapshots) == 0 || snapshots[0].Index <= last) {
			snapshots = nil
		}
		slices.Reverse(snapshots)
	}
	var damaged error
	for _, meta := range snapshots {
		if first > meta.Index+1 {
			continue // there is a gap between it and the log
		}
		st, damaged = openSnapshot(s, meta.ID)
		if damaged == nil {
			term, index = meta.Term, meta.Index
			break
		}
	}
	if index == 0 && (damaged != nil || first > 1) {
		st, damaged = nil, errors.Join(state.ErrDataInconsistency, fmt.Errorf("no snapshot matches the log"), damaged)
	}
	next := index + 1
	if visit != nil {
		next = max(first, 1)
	} else if st == nil {
		return nil, 0, 0, damaged
	}
	for ; next <= last; next++ {
		if ctx.Err() != nil {
			return nil, 0, 0, &zkerr.Error{Code: state.ErrUnavailable, Err: wait.Cause(ctx)}
		}
		var l raft.Log
		if err := s.ReadLog(next, &l); err != nil {
			return nil, 0, 0, err
		}
		e := Entry{Index: l.Index, Term: l.Term, Known: st != nil && next > index}
		if e.Known {
			term, index = l.Term, l.Index
			e.Outcomes, err = ReplayEntry(st, &l)
		}
		if err == nil && visit != nil {
			if err = e.read(&l); err == nil {
				err = visit(&e)
			}
		}
		if err != nil {
			return nil, 0, 0, err
		}
	}
	if st == nil {
		err = damaged
	}
	return st, term, index, err
}

func openSnapshot(s *Store, id string) (*state.State, error) {
	_, r, err := s.Snapshots.Open(id)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return readSnapshot(r)
}

// ReplayEntry applies one entry, and returns what became of its requests.
func ReplayEntry(st *state.State, l *raft.Log) ([]state.Outcome, error) {
	switch l.Type {
	case raft.LogConfiguration:
		st.Configure(Servers(l))
		st.Settle()
	case raft.LogCommand:
		stamp, err := state.ReadStamp(l.Extensions)
		if err != nil {
			return nil, err
		}
		stamp.Term = l.Term
		return st.Replay(l.Data, stamp)
	}
	return nil, nil
}

// read fills in what the entry says.
func (e *Entry) read(l *raft.Log) error {
	switch l.Type {
	case raft.LogConfiguration:
		e.Servers = Servers(l)
	case raft.LogCommand:
		stamp, err := state.ReadStamp(l.Extensions)
		if err != nil {
			return err
		}
		e.Now = stamp.Now
		e.Lead = len(l.Data) > 0 && l.Data[0] == state.CommandEpoch
		if e.Lead {
			return nil
		}
		e.Batch, err = state.ReadBatch(l.Data)
		return err
	}
	return nil
}
