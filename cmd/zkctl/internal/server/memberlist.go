// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/util/wait"
)

// listSettles is how long the ensemble's membership may differ from the
// configured member list before a warning is logged. It is long enough for an
// election and for the leader's next poll.
const listSettles = 4 * time.Second

// followsList reports whether the operator can add and remove members by
// editing the configured member list, which is the server.N lines or the
// --member flags. Two flags turn that off. One is --reconfig, which lets
// clients change the membership, as in ZooKeeper. The other is --voters.
func (f *Config) followsList() bool { return len(f.peers) > 0 && !f.Reconfig && f.Voters == 0 }

// memberChanges returns hooks for zk.Config, and a channel on which those hooks
// signal that the ensemble's membership has changed.
func memberChanges() (zk.Hooks, <-chan struct{}) {
	changed := make(chan struct{}, 1)
	return zk.Hooks{MembersChanged: func([]zk.Peer) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}}, changed
}

// watchList logs a warning with advice whenever the ensemble's membership
// differs from this member's configured list (server.N or --member). It runs
// until ctx is canceled. The channel changed signals a change of the
// membership.
func (f *Config) watchList(ctx context.Context, m *zk.Member, changed <-chan struct{}, log *slog.Logger) {
	if len(f.peers) == 0 || f.Voters > 0 { // there is no list, or the list need not name every member
		return
	}
	source := "--member"
	if f.serversFile != "" {
		source = f.serversFile
	}
	for said := ""; ; {
		if said == "" { // after a warning, poll instead, since the advice also depends on having a leader
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
		if !wait.Sleep(ctx, listSettles) {
			return
		}
		members, err := m.Members(ctx)
		if err != nil || len(members) == 0 {
			continue
		}
		if f.followsList() { // ignore members dropped from the list, which are observers until they stop
			members = slices.DeleteFunc(members, func(m zk.MemberInfo) bool {
				return !m.Voter && !slices.ContainsFunc(f.peers, func(p zk.Peer) bool { return p.ID == m.ID })
			})
		}
		_, led := m.Leader()
		switch differences, advice := compareList(f.peers, members), f.listAdvice(led); {
		case differences == "" && said != "":
			log.Warn("the members are now those of " + source)
			said = ""
		case differences != "" && said != differences+advice:
			log.Warn("the members are not those of "+source, "differences", differences, "advice", advice)
			said = differences + advice
		}
	}
}

// compareList describes how the ensemble's members differ from the configured
// list, or returns "" if they match. It compares IDs and roles, but not
// addresses, because each member publishes its own address.
func compareList(list []zk.Peer, members []zk.MemberInfo) string {
	role := map[bool]string{true: "a voter", false: "an observer"}
	var differences []string
	for _, m := range members {
		switch i := slices.IndexFunc(list, func(p zk.Peer) bool { return p.ID == m.ID }); {
		case i < 0:
			differences = append(differences, fmt.Sprintf("%s is %s, and is not listed", m.ID, role[m.Voter]))
		case list[i].Voter != m.Voter:
			differences = append(differences,
				fmt.Sprintf("%s is %s, and is listed as %s", m.ID, role[m.Voter], role[!m.Voter]))
		}
	}
	for _, p := range list {
		if !slices.ContainsFunc(members, func(m zk.MemberInfo) bool { return m.ID == p.ID }) {
			differences = append(differences, p.ID+" is listed, and is not a member")
		}
	}
	return strings.Join(differences, "; ")
}

// listAdvice tells the operator how to make the ensemble's membership match the
// configured list. led reports whether the ensemble has a leader.
func (f *Config) listAdvice(led bool) string {
	switch {
	case !led:
		return "a change needs a majority of the present voters, so start them, with their old list if need be; " +
			"if they are lost, run zkctl recover-quorum"
	case f.followsList():
		return "restart every listed server with the same list, and stop the others once they are observers; " +
			"a majority of the present voters must have that list, so to drop half of them or more, " +
			"first give those :observer in zoo.cfg, or use --reconfig; " +
			"one that has joined without being listed stays until zkctl members remove, which needs --reconfig"
	case f.serversFile != "":
		return "with reconfigEnabled, an edit is not enough: run zkctl reconfig --file " + f.serversFile +
			", or copy what zkctl config prints into the file"
	}
	return "with --reconfig, an edit is not enough: run zkctl members add, remove, promote or demote, " +
		"or correct the flags"
}

// explainAlone replaces an error of zk.Open with advice, if the member was
// started standalone on a directory that belongs to an ensemble with other
// voters. Other errors are returned unchanged.
//
// ZooKeeper would serve such a directory. A member refuses to, because the
// other voters may have later writes, and may continue without this member.
func (f *Config) explainAlone(ctx context.Context, err error) error {
	if !errors.Is(err, zk.ErrBadArguments) {
		return err
	}
	in, _ := zk.Inspect(ctx, f.Dir, nil) // if Inspect fails, in.Peers is empty
	var voters []string
	for _, p := range in.Peers {
		if p.Voter && p.ID != in.Member {
			voters = append(voters, p.ID)
		}
	}
	if len(voters) == 0 {
		return err
	}
	alone := "restart all servers with --reconfig, and run zkctl members remove for the others"
	if f.ZooCfg != "" {
		alone = "restart all servers with :observer in every line but server." + in.Member + ", and no reconfigEnabled"
	}
	return exit.Usagef("the member in %s cannot run alone, because %s may have later writes: while they run, "+
		"%s, until they have lost their votes; if they are lost, run zkctl recover %[1]s NEWDIR, and serve NEWDIR",
		f.Dir, strings.Join(voters, " and "), alone)
}
