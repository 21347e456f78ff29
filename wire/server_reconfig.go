// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// reconfigTime is the timeout for one reconfig request. It has to allow time
// for a new voter to catch up with the leader.
const reconfigTime = 30 * time.Second

// handleReconfig executes a reconfig request, which changes the membership of
// the ensemble, and replies with the new configuration. It validates the
// request in the same order as ZooKeeper, except that it checks the client's
// permission before it changes anything (OP-42).
func handleReconfig(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	ctx, cancel := context.WithTimeout(c.ctx, reconfigTime)
	defer cancel()
	self, z, err := c.reconfigure(ctx, r.body.(*reconfigRequest))
	c.listener.Audit("reconfig", err) // The member's own audit record does not identify the client.
	if err != nil {
		return b, z, err
	}
	data, st, z, err := c.listener.Read(ctx, zkproto.ConfigPath, false)
	now, _ := parseConfig(string(data))
	if self && slices.ContainsFunc(now, func(s configEntry) bool { return s.id == c.srv.Member.ID() }) {
		err = zk.ErrUnavailable // This member was removed before it received the new configuration.
	}
	data = []byte(forClients(string(data)))
	st.DataLength = len(data)
	return zkproto.AppendStat(zkproto.AppendBuffer(b, data), st), z, err
}

// reconfigure validates the reconfig request q and applies its changes. self
// reports whether q removes the member on which this server runs.
func (c *conn) reconfigure(ctx context.Context, q *reconfigRequest) (self bool, z zk.Zxid, err error) {
	if !c.srv.Reconfig {
		return false, 0, zk.ErrReconfigDisabled
	}
	// The changes are computed from the configuration, so an old one would leave
	// out a member that has just been added.
	if err := c.session.Sync(ctx); err != nil {
		return false, 0, reconfigError(c.srv.Member, err)
	}
	data, st, z, err := c.listener.Read(ctx, zkproto.ConfigPath, false)
	switch {
	case err != nil:
		return false, z, err
	case len(data) == 0 && c.srv.Member.Addr() == "":
		return false, z, zk.ErrUnimplemented // The member is standalone, so no other member could reach it.
	case q.version != -1 && q.version != int64(st.Mzxid):
		return false, z, zk.ErrBadVersion
	}
	have, _ := parseConfig(string(data))
	join, leave, err := q.changes(have)
	if err == nil {
		err = c.listener.Allowed(ctx, zkproto.ConfigPath, zk.PermWrite)
	}
	if err != nil {
		return false, 0, err
	}
	m := c.srv.Member
	if leave, err = removeReplaced(ctx, m, join, leave); err == nil {
		err = changeMembers(ctx, m, have, join, leave)
	}
	if err != nil {
		c.srv.log.Warn("reconfig failed", "client", c.addr, "err", err)
		return false, 0, reconfigError(m, err)
	}
	return slices.Contains(leave, m.ID()), 0, nil
}

// reconfigError converts the error of a failed membership change to the error
// for the client.
//
// Some error codes usually mean that the local member m cannot serve, so the
// server closes the connection instead of replying with them (see
// closesSilently). A membership change can also fail with such a code because
// of the member that is being changed. That must be the cause if m is still
// running and has a leader. reconfigError then substitutes one of ZooKeeper's
// codes, so that the client gets a reply.
func reconfigError(m *zk.Member, err error) error {
	switch code := zk.CodeOf(err); {
	case !closesSilently(code), m.Err() != nil, m.RoleInfo().Leader == "":
		return err
	case code == zk.ErrNotMember, code == zk.ErrWiped:
		return &zk.Error{Op: "reconfig", Code: zk.ErrBadArguments, Err: err}
	}
	return &zk.Error{Op: "reconfig", Code: zk.ErrNoQuorumForConfig, Err: err}
}

// removeReplaced handles the members that a reconfig request lists as both
// leaving and joining, and returns leave without their IDs.
//
// If the request both removes and adds an ID, the outcome depends on whether
// the existing member with that ID is reachable. An unreachable member is
// removed now, so that its replacement can join under the same ID. A reachable
// member is not removed, because removal would stop it. The request to add it
// is then applied as an update to that member.
func removeReplaced(ctx context.Context, m *zk.Member, join []serverLine, leave []string) ([]string, error) {
	joins := func(id string) bool { return slices.ContainsFunc(join, func(s serverLine) bool { return s.ID == id }) }
	if !slices.ContainsFunc(leave, joins) {
		return leave, nil
	}
	members, err := m.Members(ctx)
	for _, i := range members {
		if err == nil && i.Role == zk.RoleUnknown && slices.Contains(leave, i.ID) && joins(i.ID) {
			err = m.RemoveMember(ctx, i.ID)
		}
	}
	return slices.DeleteFunc(leave, joins), err
}

// changeMembers applies the changes of a reconfig request one at a time. A
// removal cannot be undone, so the additions and updates, which may be
// rejected, all come before the first demotion or removal. If the local member
// m is itself demoted or removed, that step comes last, because a removed
// member cannot make further changes.
func changeMembers(ctx context.Context, m *zk.Member, have []configEntry, join []serverLine, leave []string) error {
	var losing []string // the members to demote or remove
	demoted := map[string]serverLine{}
	for _, s := range join {
		if !s.Voter && slices.ContainsFunc(have, func(e configEntry) bool { return e.id == s.ID && e.voter }) {
			losing, demoted[s.ID] = append(losing, s.ID), s
		}
	}
	losing = append(losing, leave...)
	if err := orderLosses(ctx, m, losing, join); err != nil {
		return err
	}
	for _, voters := range [...]bool{true, false} {
		for _, s := range join {
			if _, later := demoted[s.ID]; later || s.Voter != voters {
				continue
			}
			if err := m.SetMember(ctx, s.Peer, s.client); err != nil {
				return err
			}
		}
	}
	for _, id := range losing {
		var err error
		if s, ok := demoted[id]; ok {
			err = m.SetMember(ctx, s.Peer, s.client)
		} else {
			err = m.RemoveMember(ctx, id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// orderLosses takes the IDs of the members to demote or remove, and sorts them
// in place into a safe order: unreachable members first, and the local member m
// last. If the changes are applied in this order and the final configuration
// has a quorum, so does every configuration on the way.
//
// orderLosses fails with ErrNoQuorumForConfig if the configuration after all
// changes would have no quorum of reachable voters. If there is only one member
// to demote or remove, orderLosses leaves that check to the leader.
func orderLosses(ctx context.Context, m *zk.Member, losing []string, join []serverLine) error {
	if len(losing) < 2 {
		return nil
	}
	members, err := m.Members(ctx)
	if err != nil {
		return err
	}
	rank := map[string]int{}
	voters := map[string]bool{} // the voters of the final configuration, and whether each is reachable
	for _, i := range members {
		answers := i.Role != zk.RoleUnknown
		if answers {
			rank[i.ID] = 1
		}
		if i.Voter && !slices.Contains(losing, i.ID) {
			voters[i.ID] = answers
		}
	}
	for _, s := range join {
		if s.Voter {
			voters[s.ID] = true // If it is unreachable, adding it fails before any member is demoted or removed.
		}
	}
	rank[m.ID()] = 2
	slices.SortStableFunc(losing, func(a, b string) int { return rank[a] - rank[b] })
	running := 0
	for _, answers := range voters {
		if answers {
			running++
		}
	}
	if running <= len(voters)/2 {
		return zk.ErrNoQuorumForConfig
	}
	return nil
}

// changes returns the members that the request adds or updates, and the IDs of
// the members that it removes. Its argument is the current configuration. If
// the request contains a complete new member list, the changes are the
// difference between the new list and the current configuration (OP-43).
func (q *reconfigRequest) changes(have []configEntry) (join []serverLine, leave []string, err error) {
	separated := func(s string) []string {
		return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == '\n' })
	}
	wanted := separated(q.joining)
	if q.members != "" {
		wanted = separated(q.members)
	} else {
		leave = separated(q.leaving)
		for i := range leave {
			leave[i] = idOf(have, strings.TrimPrefix(leave[i], "server."))
		}
	}
	named := map[string]bool{}
	for _, text := range wanted {
		if strings.HasPrefix(text, "version=") || strings.HasPrefix(text, "#") {
			continue
		}
		p, ok := parseServer(text)
		p.ID = idOf(have, p.ID)
		if !ok {
			return nil, nil, zk.ErrBadArguments
		}
		named[p.ID] = true
		same := func(s configEntry) bool { return p.Peer == zk.Peer{ID: s.id, Addr: s.addr, Voter: s.voter} }
		// If the request has a complete member list, skip the members that are
		// unchanged, so that they do not have to be running.
		if q.members == "" || !slices.ContainsFunc(have, same) {
			join = append(join, p)
		}
	}
	if q.members != "" {
		for _, s := range have {
			if !named[s.id] {
				leave = append(leave, s.id)
			}
		}
	}
	return join, leave, nil
}

// serverLine is a parsed "server.ID=..." line from a client's reconfig request.
type serverLine struct {
	zk.Peer
	client string // the host:port on which the member serves clients, or ""
}

// parseServer parses a line of the form
// "server.ID=HOST:PORT:PORT:ROLE;[HOST:]PORT". The prefix "server.", the role,
// and the client address after the semicolon are optional.
func parseServer(text string) (s serverLine, ok bool) {
	text, client, _ := strings.Cut(text, ";")
	client, _, _ = strings.Cut(client, ";") // Ignore a TLS port after a second semicolon.
	if s.Peer, ok = parsePeer(text); !ok || strings.TrimSpace(client) == "" {
		return s, ok
	}
	if !strings.Contains(client, ":") {
		client = ":" + client
	}
	host, port, _ := net.SplitHostPort(strings.TrimSpace(client))
	if host == "" || net.ParseIP(host).IsUnspecified() { // Clients cannot dial a wildcard address.
		host, _, _ = net.SplitHostPort(s.Addr)
	}
	s.client = net.JoinHostPort(host, port)
	return s, isPort(port)
}

func isPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

// parsePeer parses the part of a "server.ID=..." line before the semicolon,
// which has the member's ID, address and role.
func parsePeer(text string) (p zk.Peer, ok bool) {
	id, rest, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(text), "server."), "=")
	if !ok || id == "" {
		return p, false
	}
	rest, _, _ = strings.Cut(rest, "|")
	host := ""
	if end := strings.IndexByte(rest, ']'); strings.HasPrefix(rest, "[") && end > 0 {
		host, rest = rest[1:end], strings.TrimPrefix(rest[end+1:], ":")
	} else if host, rest, ok = strings.Cut(rest, ":"); !ok {
		return p, false
	}
	fields := strings.Split(rest, ":")
	for _, f := range fields[:min(2, len(fields))] {
		if !isPort(f) {
			return p, false
		}
	}
	p = zk.Peer{ID: id, Addr: net.JoinHostPort(host, fields[0]), Voter: true}
	switch {
	case host == "" || len(fields) < 2 || len(fields) > 3:
		return p, false
	case len(fields) == 3 && fields[2] == "observer":
		p.Voter = false
	case len(fields) == 3 && fields[2] != "participant":
		return p, false
	}
	return p, true
}
