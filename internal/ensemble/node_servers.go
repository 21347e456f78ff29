// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"
)

// serverIndex answers questions about one configuration. The leader asks them at
// each call of each member, so it cannot search the list.
type serverIndex struct {
	of     []raft.Server
	addrs  map[string]raft.ServerAddress
	voters []string // sorted
}

// servers returns raft's newest configuration, which may not be committed.
func (n *node) servers() []raft.Server { return n.raft.GetConfiguration().Configuration().Servers }

// indexServers returns the index of servers. Raft makes a new list for each
// configuration and never changes it, so the list's address identifies it.
func (n *node) indexServers() *serverIndex {
	servers, x := n.servers(), n.indexed.Load()
	if x != nil && len(x.of) == len(servers) && (len(servers) == 0 || &x.of[0] == &servers[0]) {
		return x
	}
	x = &serverIndex{of: servers, addrs: make(map[string]raft.ServerAddress, len(servers))}
	for _, s := range servers {
		x.addrs[string(s.ID)] = s.Address
		if hasVote(s) {
			x.voters = append(x.voters, string(s.ID))
		}
	}
	slices.Sort(x.voters)
	n.indexed.Store(x)
	return x
}

func hasVote(s raft.Server) bool { return s.Suffrage == raft.Voter }

func (n *node) isServer(id string) bool {
	_, ok := n.indexServers().addrs[id]
	return ok
}

func (n *node) isVoter(id string) bool { return slices.Contains(n.indexServers().voters, id) }

// voters returns the ids of the voters, sorted.
func (n *node) voters() []string { return slices.Clone(n.indexServers().voters) }

func (n *node) otherVoters() []string { return without(n.voters(), []string{n.cfg.ID}) }

// selfAndLeader are members whatever the configuration says. That of a member with a
// part of the log may be from a time when the ensemble had only one.
func (n *node) selfAndLeader() []string {
	return union([]string{n.cfg.ID, cmp.Or(n.leader(), n.cfg.ID)})
}

// raftAddress returns a member's address in the configuration. That is its
// storage id. It is the member's id where the storage id was not known, and in
// ensembles of an earlier format.
func (n *node) raftAddress(id string) raft.ServerAddress {
	return cmp.Or(n.indexServers().addrs[id], raft.ServerAddress(id))
}
