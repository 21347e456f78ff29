// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Entry is one decoded log entry, as ReplayEach passes it to its visit
// function.
type Entry struct {
	Index, Term uint64
	Now         int64          // the leader's timestamp in milliseconds; 0 for raft's own entries
	Servers     []state.Server // set if the entry changes the configuration
	Lead        bool           // whether this is a new leader's first entry
	Batch       state.Batch    // set for any other command
	Known       bool           // whether the state before the entry is known, so that Outcomes is set
	Outcomes    []state.Outcome
}

// Replay rebuilds the state from a store without running raft. It applies all
// entries, whether or not they were committed, because a single member cannot
// tell which of its entries were acknowledged.
func Replay(ctx context.Context, s *Store) (st *state.State, term, index uint64, err error) {
	return ReplayEach(ctx, s, nil)
}

// ReplayEach is like Replay, but also calls visit for every entry in the log,
// including the entries that precede the snapshots. visit may be nil.
//
// When it is given a visit function, ReplayEach applies as many entries as
// possible. It starts from an empty state if the log is complete, and otherwise
// from the oldest usable snapshot. If it has no starting point because no
// snapshot matches the log, it still calls the function for all entries, and
// then returns an error.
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
	snapshots, err := s.Snapshots.List() // newest first, which is the order in which raft tries them at startup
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
			continue // entries are missing between this snapshot and the log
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

// ReplayEntry applies one entry to st, and returns the outcomes of the entry's
// requests.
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

// read decodes the contents of l into e.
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
