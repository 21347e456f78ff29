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

// load reads this member's ZooKeeper files. If the transaction log for the
// newest snapshot is missing, load does not fail. It returns the snapshot's
// tree, and its second result is an error that tells the operator what to do
// about the missing log.
func (g *Gate) load() (files *zkdata.Tree, unlogged, err error) {
	files, err = zkdata.Load(g.Dirs, g.report)
	if e, ok := errors.AsType[*zkdata.UnloggedError](err); ok {
		return e.Tree, e, nil
	}
	return files, nil, err
}

// offer writes this member's offer to the takeover record. The offer tells the
// other members how up to date this member's ZooKeeper files are, or that it
// has none.
//
// The members have to compare their files because one ZooKeeper server may have
// stopped before the others, and missed some writes.
func (g *Gate) offer(ctx context.Context, s sight) (awaited string, err error) {
	// Check for a marker only before the first offer. A marker that appears
	// later was written by a member of this same ensemble that shares
	// ZooKeeper's directory.
	if !g.offered {
		if err := g.Memo.CheckMarker(g.Dirs); err != nil {
			return g.abstain(ctx, err)
		}
	}
	// Read ZooKeeper's files again for each new offer, so that the offer is
	// current. The previous read is reused in two cases: this call only retries
	// an offer whose write conflicted with another member's write, or this
	// member is still waiting for another member to confirm its files (see
	// lacksWitness).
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

// serverOf returns the server number from the file myid in ZooKeeper's
// directories, or "" if there is no such file.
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

// lacksWitness reports whether this member must wait for another member to
// confirm its ZooKeeper files. Files need confirming if they have a snapshot
// without its transaction log.
//
// A missing log can have two causes. The ZooKeeper server may have been a
// follower that had just caught up from a snapshot, which is harmless. Or the
// log may be in a directory that the operator has not named. A witness, which
// is another member whose files are at exactly the same position, shows that
// the cause is the harmless one.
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

// abstain is called instead of making an offer if this member's ZooKeeper files
// cannot be trusted. The given error says why they cannot. abstain returns a
// message that the member is waiting for the other voters to do the takeover.
// If there are no other voters, it returns the given error, wrapped.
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

// choose evaluates the offers in the takeover record. Once enough members have
// made an offer and this member has the newest files, it starts the copy, or
// finishes the takeover if it has already copied those files. In all other
// cases, it returns a message that says what the member is waiting for.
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
	g.verified = nil // any earlier copy by this member has been overwritten by another member's
	return "", s.store(ctx, g.Member)
}

// mayLackWrites reports whether the copy of ZooKeeper's data might lack writes
// that ZooKeeper has acknowledged. The copy is made only from files that a
// member has offered. Writes might be missing if the remaining ZooKeeper
// servers, whose files nobody has offered, could have formed a quorum by
// themselves.
func (g *Gate) mayLackWrites(s sight, voters []zk.MemberInfo) bool {
	switch {
	case g.position.Epoch == 0: // ZooKeeper ran standalone
		return false
	case g.Quorum != nil:
		return s.missesQuorum(g.Quorum)
	}
	return len(voters) == 1 || !s.hasMajority(voters)
}
