// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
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
	if !g.offered { // a later marker is from a member of this ensemble that shares the directory
		if err := g.Memo.CheckMarker(g.Dirs); err != nil {
			return g.abstain(ctx, err)
		}
	}
	// The files are read for every offer, but not for every poll or lost race.
	if g.Dirs != nil && (g.position == nil || !g.contended && !g.lacksWitness(s)) {
		g.lastLog = zkdata.NewestLog(g.Dirs)
		files, unlogged, err := g.load()
		if err != nil {
			return "", fmt.Errorf("ZooKeeper's files: %w", err)
		}
		g.position, g.unlogged = new(files.Position()), unlogged
	}
	if g.lacksWitness(s) {
		return g.abstain(ctx, g.unlogged)
	}
	if s.Copied && g.Dirs != nil {
		if err := g.promise(vouched, g.lastLog); err != nil {
			return "", err
		}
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
	return &offer{Position: *g.position, Server: serverOf(g.Dirs), Quorum: g.Quorum}
}

// serverOf returns the number of the server whose directories these are, or "".
func serverOf(dirs []string) string {
	for _, dir := range dirs {
		if filepath.Base(dir) == "version-2" {
			dir = filepath.Join(dir, "..")
		}
		if id, err := zoocfg.ReadMyID(dir); err == nil {
			return id
		}
	}
	return ""
}

// lacksWitness reports whether the files have no log, and no other server is at
// exactly the same position. Such a server would show that this follower has
// just caught up. Without one, the log may be in a directory that the operator
// has not named.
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

// choose begins the copy if this member has the newest files, or ends the takeover
// if it has copied them.
func (g *Gate) choose(ctx context.Context, s sight) (awaited string, err error) {
	if g.Dirs == nil {
		return "waiting for the members that have ZooKeeper's files", nil
	}
	voters, err := g.voters(ctx)
	if err != nil {
		return "", err
	}
	without := s.withoutFiles(voters)
	missing := strings.Join(without, ", ")
	if slices.ContainsFunc(without, func(id string) bool { return s.Offers[id] != nil }) {
		missing += " (members with the same myid beside their files count once)"
	}
	switch id, all := s.newest(), s.allOffered(voters); {
	case !all && !s.hasMajority(voters):
		return "waiting for ZooKeeper's files of a majority; none from: " + missing, nil
	case !all && s.missesQuorum(g.Quorum):
		return "waiting for ZooKeeper's files from: " + missing + ". By zoo.cfg, the missing servers could " +
			"acknowledge writes without the others. Start their members; if they are lost, remove the " +
			"group and weight lines on every server and restart, which gives up the writes that only they had", nil
	case id != g.Member.ID():
		return "member " + id + " has the newest files of ZooKeeper, and has not finished copying them", nil
	case s.From == id && g.verified != nil:
		return "", g.finish(ctx, s)
	}
	if g.mayLackWrites(s, voters) {
		g.Log.Warn("the copy may lack writes, because too few of ZooKeeper's servers have their files here: " +
			"if the others still have theirs, take over again with a member on each, and a new --dir")
	}
	s.Phase, s.From, s.Copied = copying, g.Member.ID(), false
	g.verified = nil // another member has copied since
	return "", s.store(ctx, g.Member)
}

// mayLackWrites reports whether the servers whose files no member has offered
// may have been a quorum in ZooKeeper.
func (g *Gate) mayLackWrites(s sight, voters []zk.MemberInfo) bool {
	switch {
	case g.position.Epoch == 0: // it ran alone
		return false
	case g.Quorum != nil:
		return s.missesQuorum(g.Quorum)
	}
	return len(voters) == 1 || !s.hasMajority(voters)
}
