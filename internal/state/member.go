// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// Server is one member's entry in the ensemble's configuration.
type Server struct {
	ID    string
	Voter bool
}

// Member returns the state's record of a member, or nil if there is no record.
func (s *State) Member(id string) *Member {
	i, ok := s.findMember(id)
	if !ok {
		return nil
	}
	return &s.members[i]
}

func (s *State) findMember(id string) (int, bool) {
	return slices.BinarySearchFunc(s.members, id, func(m Member, id string) int { return cmp.Compare(m.ID, id) })
}

// Server looks up a member in the ensemble's configuration. It reports whether
// the member is a voter, and whether it was found.
func (s *State) Server(id string) (voter, ok bool) {
	for _, v := range s.Servers {
		if v.ID == id {
			return v.Voter, true
		}
	}
	return false, false
}

// IsServer reports whether a member is in the ensemble's configuration.
func (s *State) IsServer(id string) bool {
	_, is := s.Server(id)
	return is
}

// recordMember records a member's address and, the first time, the ID of its
// data directory. A different data directory may take over a member ID that is
// no longer in the configuration. A data directory that was removed from the
// ensemble is rejected for as long as the state has a record of it.
func (s *State) recordMember(m Member) Code {
	outside := s.Format >= formatForgetting && !s.IsServer(m.ID)
	if i, ok := s.findMember(m.ID); !ok {
		if outside { // the ID may have belonged to a data directory whose record was dropped
			s.disown(m.ID)
		}
		s.members = slices.Insert(s.members, i, m)
	} else {
		have := &s.members[i]
		switch {
		case s.Format >= formatSuccessors && m.Storage != have.Storage && !s.IsServer(m.ID):
			s.disown(m.ID)
			have.Client = ""
		case have.Removed:
			return ErrNotMember
		case have.Storage != "" && m.Storage != have.Storage:
			return ErrWiped
		}
		m.Client = have.Client
		*have = m
	}
	// The member is about to be added to the configuration, but that may fail.
	// Until then, list it as departed, so that its record is eventually
	// dropped.
	if outside {
		s.depart(m.ID)
	}
	return 0
}

// disown prepares a member ID for use by a new data directory. It restarts the
// numbering of the member's batches. It also clears the Member field of the
// sessions that were hosted under that ID.
//
// The sessions themselves are not closed. The process with the old data
// directory may keep running for a while, and it holds those sessions until
// they end.
func (s *State) disown(id string) {
	if s.Format >= formatForgetting {
		s.dropOrigin(id)
	} else if o := s.Origin(id); o != nil {
		*o = origin{member: id}
	}
	var held []*Session
	btreeOf(s.sessions).Ascend(func(sess *Session) bool {
		if sess.Member == id {
			changed := *sess
			changed.Member = ""
			held = append(held, &changed)
		}
		return true
	})
	for _, sess := range held {
		btreeOf(s.sessions).ReplaceOrInsert(sess)
	}
}

// recordClients records the address at which a member serves clients, and shows
// it in the config znode.
func (s *State) recordClients(member, addr string) Code {
	m := s.Member(member)
	switch {
	case !ValidClients(addr):
		return ErrBadArguments
	case m == nil:
		return ErrNotMember
	case m.Client == addr:
		return 0
	}
	m.Client = addr
	s.writeConfigNode()
	return 0
}

// ValidClients reports whether addr is acceptable as the address at which a
// member serves clients. It must either be empty, or have the form "host:port"
// and be safe to write into the config znode.
func ValidClients(addr string) bool {
	i := strings.LastIndexByte(addr, ':')
	port, err := strconv.ParseUint(addr[i+1:], 10, 16)
	return addr == "" ||
		i > 0 && err == nil && port > 0 && len(addr) <= 256 && !strings.ContainsFunc(addr, func(r rune) bool {
			return r <= ' ' || r >= 0x7f || r == ';' || r == '='
		})
}

// Configure applies a membership change that raft has committed. The config
// znode then shows the new configuration (DM-15), and batches from members
// outside the configuration are rejected from now on.
//
// A member that leaves the configuration is normally marked as removed. If its
// address was cleared beforehand, it is not marked, so it may rejoin with the
// same data directory.
func (s *State) Configure(servers []Server) {
	slices.SortFunc(servers, func(a, b Server) int { return cmp.Compare(a.ID, b.ID) })
	if slices.Equal(servers, s.Servers) {
		return
	}
	old := s.Servers
	s.Servers = servers
	for _, v := range servers {
		if !hasServer(old, v.ID) {
			s.entered(v.ID)
		}
	}
	for _, v := range old {
		if !hasServer(servers, v.ID) {
			s.left(v.ID)
		}
	}
	s.writeConfigNode()
}

func hasServer(sorted []Server, id string) bool {
	_, ok := slices.BinarySearchFunc(sorted, id, func(v Server, id string) int { return cmp.Compare(v.ID, id) })
	return ok
}

// entered is called when a member is added to the configuration. If the state
// has no record of the member's batches, this method creates one, with the
// current zxid as the start of the membership (see origin.Joined). If a record
// remains from a previous membership, that record is kept unchanged.
func (s *State) entered(id string) {
	if s.Format < formatForgetting {
		return
	}
	s.departed = without(s.departed, id)
	if i, ok := s.findOrigin(id); !ok {
		s.origins = slices.Insert(s.origins, i, origin{member: id, Joined: s.Zxid})
	}
}

func (s *State) left(id string) {
	if m := s.Member(id); m != nil {
		m.Removed = m.Addr != "" || s.Format < formatSuccessors
	}
	if s.Format >= formatForgetting {
		s.shed(id)
		s.depart(id)
	}
}

// ShownAt returns the zxid at which the config znode was last written.
func (s *State) ShownAt() Zxid { return s.nodes.get(ConfigPath).Mzxid }

// writeConfigNode writes the current configuration to the config znode, in
// ZooKeeper's format (DM-15). The znode stays empty for as long as the ensemble
// has never had more than one member.
func (s *State) writeConfigNode() {
	n := s.nodes.get(ConfigPath)
	if len(s.Servers) < 2 && n.Data() == "" {
		return
	}
	var text strings.Builder
	for _, v := range s.Servers {
		role, addr, client := "observer", "", ""
		if v.Voter {
			role = "participant"
		}
		if m := s.Member(v.ID); m != nil {
			addr, client = m.Addr, m.Client
		}
		if i := strings.LastIndexByte(addr, ':'); i >= 0 {
			addr += addr[i:] // repeat the port: ZooKeeper lists two ports, and a member uses only one
		}
		if client != "" {
			client = ";" + client
		}
		text.WriteString("server." + v.ID + "=" + addr + ":" + role + client + "\n")
	}
	text.WriteString("version=" + strconv.FormatInt(int64(s.Zxid), 16))
	s.set(n, text.String(), false, s.Zxid, s.Now)
	s.update(n, func() { n.Version = -1 })
	s.Changes = append(s.Changes, Change{Kind: Changed, Path: ConfigPath, ACL: n.ACL()})
}
