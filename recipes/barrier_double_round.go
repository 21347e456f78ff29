// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// barrierRound says who is in a round of a DoubleBarrier. The zero value is no
// round.
type barrierRound struct {
	ready zk.Token // the czxid of its ready znode
	last  zk.Token // no member of it has a higher czxid
}

func (r barrierRound) has(member zk.Token) bool { return member <= r.last }

// roundLimit is the data of a ready that names the last member of its round.
// With any other data, the round has all members that are older than ready.
const roundLimit = "members up to %d"

func roundOf(ready zk.Znode) barrierRound {
	created := zk.Token(ready.Stat.Czxid)
	var last int64
	if _, err := fmt.Sscanf(ready.Data, roundLimit, &last); err != nil {
		return barrierRound{created, created}
	}
	return barrierRound{created, min(zk.Token(last), created)}
}

// memberName returns the name of a new member. Unless AllowLate is set, the
// name encodes Size, which tells the others that this member obeys roundLimit.
func (b *DoubleBarrier) memberName() string {
	if b.AllowLate {
		return newUUID()
	}
	return numberedUUID(b.Size)
}

// watchRound returns the round in progress, and watches ready.
func (b *DoubleBarrier) watchRound(ctx context.Context, s *zk.Session) (barrierRound, <-chan zk.Event, error) {
	st, _, changed, err := s.ExistsW(ctx, b.ready())
	ready := zk.Znode{Stat: st}
	if err == nil && st.DataLength > 0 {
		ready, err = peek(ctx, s, b.ready())
	}
	return roundOf(ready), changed, err
}

// createReady begins a round with the first Size of r's members. If one of them
// would not obey that limit, it would wait in Leave for those who were left
// out. So in that case the round includes every member.
func (b *DoubleBarrier) createReady(ctx context.Context, c *contender, r barrierState) error {
	var data []byte
	var present []zk.Op
	if !slices.ContainsFunc(r.members, b.disagrees) {
		data = fmt.Appendf(nil, roundLimit, int64(r.members[b.Size-1].token))
		for _, member := range r.members[:b.Size] {
			present = append(present, member.guard())
		}
	}
	steps := []zk.Op{
		c.guard(), zk.OpCheckAbsent(b.ready()), zk.OpCheckChildren(b.Path, zk.GreaterEq, b.Size+r.strays),
		zk.OpCreate(b.ready(), data, zk.Persistent),
	}
	_, err := c.s.Txn(ctx, append(present, steps...)...)
	// The transaction has no room for a guard on each member. Without those,
	// one that has just given up may be in the round, and counts as having left
	// it.
	if errors.Is(err, zk.ErrTooLarge) {
		_, err = c.s.Txn(ctx, steps...)
	}
	return err
}

func (b *DoubleBarrier) disagrees(member contender) bool {
	size, ok := uuidNumber(zkpath.Base(member.path))
	return !ok || size != b.Size
}

// barrierState is what the barrier's directory shows at one zxid.
type barrierState struct {
	round   barrierRound
	members []contender // in the order of their arrival
	strays  int         // children without a session: they never leave, so they are not members

	// others counts the members of the requested round, except the caller. With
	// AllowLate it counts all members while that round's ready exists.
	others          int
	lowest, highest string // paths
}

// readState reads the barrier's directory. It counts as others the members of
// round, or of the current round if that is zero, except self.
func (b *DoubleBarrier) readState(
	ctx context.Context, s *zk.Session, self string, round barrierRound,
) (r barrierState, err error) {
	err = inView(ctx, s, func(v *zk.View) error {
		r = barrierState{}
		switch z, err := v.Get(b.ready()); {
		case err == nil:
			r.round = roundOf(z)
		case !noNode(err):
			return err
		}
		of := cmp.Or(round, r.round)
		late := b.AllowLate && of.ready != 0 && of.ready == r.round.ready
		return subtree.EachChild(v, b.Path, func(name string) error {
			path := zkpath.Join(b.Path, name)
			if path == b.ready() {
				return nil
			}
			z, err := v.Get(path)
			if err != nil {
				return err
			}
			if z.Stat.EphemeralOwner == 0 {
				r.strays++
				return nil
			}
			came := zk.Token(z.Stat.Czxid)
			r.members = append(r.members, contender{path: path, token: came})
			if path != self && (late || of.has(came)) {
				r.others++
				r.lowest, r.highest = cmp.Or(r.lowest, path), path
			}
			return nil
		})
	})
	slices.SortFunc(r.members, func(a, b contender) int { return cmp.Compare(a.token, b.token) })
	return r, err
}
