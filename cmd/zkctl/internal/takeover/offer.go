// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
)

// load reads the files. If they have a snapshot without its log, it returns that,
// and unlogged says what to do about it.
func (g *Gate) load() (files *zkdata.Tree, unlogged, err error) {
	files, err = zkdata.Load(g.Dirs, g.report)
	if e, ok := errors.AsType[*zkdata.UnloggedError](err); ok {
		return e.Tree, e, nil
	}
	return files, nil, err
}

// offer tells the others how new this member's files are.
func (g *Gate) offer(ctx context.Context, s sight) (awaited string, err error) {
	if g.Dirs != nil && g.position == nil {
		files, unlogged, err := g.load()
		if err != nil {
			return "", fmt.Errorf("ZooKeeper's files: %w", err)
		}
		g.position, g.unlogged = new(files.Position()), unlogged
	}
	if g.lacksWitness(s) {
		return g.abstain(ctx, g.unlogged)
	}
	if s.Offers == nil {
		s.Offers = map[string]*offer{}
	}
	s.Offers[g.Member.ID()] = g.ownOffer()
	err = s.store(ctx, g.Member)
	g.offered = g.offered || err == nil
	return "", err
}

func (g *Gate) ownOffer() *offer {
	if g.position == nil {
		return nil
	}
	return &offer{*g.position, g.Quorum}
}

// lacksWitness reports whether the files have no log, and no other server has come
// exactly as far. Only that tells a follower that has just caught up from one
// whose log is in a directory that the operator has not named.
func (g *Gate) lacksWitness(s sight) bool {
	if g.unlogged == nil {
		return false
	}
	for id, p := range s.Offers {
		if id != g.Member.ID() && p != nil && p.HasTreeOf(*g.position) {
			return false
		}
	}
	return true
}

// abstain leaves the takeover to the other voters, because this member's files
// cannot be trusted. It fails with the reason if there are none.
func (g *Gate) abstain(ctx context.Context, reason error) (awaited string, err error) {
	voters, err := g.voters(ctx)
	if err != nil {
		return "", err
	}
	if len(voters) == 1 && voters[0].ID == g.Member.ID() {
		return "", fmt.Errorf("ZooKeeper's files: %w", reason)
	}
	return "waiting for the other members, because ZooKeeper's files here do not count: " + reason.Error(), nil
}
