// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// This file reads the znodes of a DoubleBarrier. If each of n participants read
// the znodes of all others, a round would cost n*n reads. A participant therefore
// reads only until it has found one other participant to wait for. To learn that
// there is none, it must still read the znodes of all who wait for a later round.

// findParticipant returns the participant with the lowest name for which match
// returns true. If there is none, found has an empty path, and strays is the
// number of children that no session owns. They are not participants, because
// they never leave.
func (b *DoubleBarrier) findParticipant(
	v *zk.View, match func(contend.Contender) bool,
) (found contend.Contender, strays int, err error) {
	ready := b.ready()
	for name, err := range v.Children(b.Path) {
		if fault.NoNode(err) {
			break
		}
		if err != nil {
			return found, 0, err
		}
		path := zkpath.Join(b.Path, name)
		if path == ready {
			continue
		}
		z, err := v.Get(path)
		switch p := (contend.Contender{Path: path, Token: zk.Token(z.Stat.Czxid)}); {
		case err != nil:
			return found, 0, err
		case z.Stat.EphemeralOwner == 0:
			strays++
		case match(p):
			return p, 0, nil
		}
	}
	return found, strays, nil
}

// watchParticipant sets a watch on p's znode. It fails with ErrNoNode if p has
// left, even if it has come back with the same name, as kazoo's participants do.
func watchParticipant(watching context.Context, s *zk.Session, p contend.Contender) (<-chan zk.Event, error) {
	_, st, changed, err := s.GetW(watching, p.Path)
	if err == nil && zk.Token(st.Czxid) != p.Token {
		return nil, zk.ErrNoNode
	}
	return changed, err
}

// barrierArrivals is what a participant must know to begin a round.
type barrierArrivals struct {
	// newer is any participant that has arrived after the caller. The other
	// fields are valid only if there is none, so that its path is empty.
	newer contend.Contender

	members []contend.Contender // all participants, in arrival order
	strays  int                 // see findParticipant
}

// readArrivals reads the barrierArrivals of participant c from one snapshot.
func (b *DoubleBarrier) readArrivals(ctx context.Context, c *contend.Contender) (r barrierArrivals, err error) {
	err = call.InView(ctx, c.Session, func(v *zk.View) (err error) {
		r.members = nil
		r.newer, r.strays, err = b.findParticipant(v, func(p contend.Contender) bool {
			r.members = append(r.members, p)
			return p.Token > c.Token
		})
		return err
	})
	slices.SortFunc(r.members, func(a, b contend.Contender) int { return cmp.Compare(a.Token, b.Token) })
	return r, err
}

// barrierState is what a participant must know to wait for the end of a round.
type barrierState struct {
	// lowest is the participant of that round with the lowest name, apart from
	// the caller. Its path is empty if there is none. With AllowLate,
	// participants that arrived after the round began count too, for as long as
	// the round's ready znode exists.
	lowest contend.Contender

	round    barrierRound // the round in progress
	finished int          // how many participants of that round have reported that they have finished
	strays   int          // see findParticipant
}

// readState reads the barrierState of the given round from one snapshot, for
// the participant whose path is self. If round is zero, it uses the round in
// progress.
func (b *DoubleBarrier) readState(
	ctx context.Context, s *zk.Session, self string, round barrierRound,
) (r barrierState, err error) {
	err = call.InView(ctx, s, func(v *zk.View) (err error) {
		r = barrierState{}
		switch z, err := v.Get(b.ready()); {
		case err == nil:
			r.round, r.finished = roundOf(z), int(z.Stat.Version)
		case !fault.NoNode(err):
			return err
		}
		of := cmp.Or(round, r.round)
		if of.ready == 0 {
			return nil
		}
		late := b.AllowLate && of.ready == r.round.ready
		r.lowest, r.strays, err = b.findParticipant(v, func(p contend.Contender) bool {
			return p.Path != self && (late || of.has(p.Token))
		})
		return err
	})
	return r, err
}

// watchLowest returns the state of m's round. If the state has a lowest
// participant, watchLowest sets a watch on it, and the state's other fields may
// be missing. It fails with ErrNoNode if that participant has just left.
//
// The first name in the barrier's directory usually answers the question,
// because it is that participant's name, or the directory is empty. Only the
// remaining cases need a snapshot, which costs a client three round trips and a
// page of znodes with their data.
func (m *Membership) watchLowest(watching context.Context) (barrierState, <-chan zk.Event, error) {
	b, s := m.barrier, m.Session()
	first, empty, err := m.firstOtherChild(watching)
	if empty || err != nil {
		return barrierState{}, nil, err
	}
	if first != "" {
		switch _, st, changed, err := s.GetW(watching, first); {
		case err == nil && st.EphemeralOwner != 0 && m.round.has(zk.Token(st.Czxid)):
			return barrierState{lowest: contend.Contender{Path: first, Token: zk.Token(st.Czxid)}}, changed, nil
		case err != nil:
			return barrierState{}, nil, err
		}
	}
	r, err := b.readState(watching, s, m.Path(), m.round)
	if err != nil || r.lowest.Path == "" {
		return r, nil, err
	}
	changed, err := watchParticipant(watching, s, r.lowest)
	return r, changed, err
}

// firstOtherChild returns the first path in the barrier's directory that is
// neither m's znode nor the ready znode, or "" if there is none. The result
// empty is true if the directory has no children at all.
func (m *Membership) firstOtherChild(ctx context.Context) (path string, empty bool, err error) {
	b, empty := m.barrier, true
	for name, err := range m.Session().ChildrenSeq(ctx, b.Path, "") {
		if fault.NoNode(err) {
			break
		}
		if err != nil {
			return "", false, err
		}
		if path := zkpath.Join(b.Path, name); path != m.Path() && path != b.ready() {
			return path, false, nil
		}
		empty = false
	}
	return "", empty, nil
}
