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

// reconfigTime bounds one reconfig: a new voter has to catch up first.
const reconfigTime = 30 * time.Second

// handleReconfig changes the ensemble's members. It checks the request in
// ZooKeeper's order, except that it checks the permission before it changes
// anything (OP-42).
func handleReconfig(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	ctx, cancel := context.WithTimeout(c.ctx, reconfigTime)
	defer cancel()
	self, z, err := c.reconfigure(ctx, r.body.(*reconfigRequest))
	c.listener.Audit("reconfig", err) // the member's own record does not name the client
	if err != nil {
		return b, z, err
	}
	data, st, z, err := c.listener.Read(ctx, zkproto.ConfigPath, false)
	now, _ := parseConfig(string(data))
	if self && slices.ContainsFunc(now, func(s configEntry) bool { return s.id == c.srv.Member.ID() }) {
		err = zk.ErrUnavailable // this member was removed before it got the new configuration
	}
	data = []byte(forClients(string(data)))
	st.DataLength = len(data)
	return zkproto.AppendStat(zkproto.AppendBuffer(b, data), st), z, err
}

// reconfigure checks q and carries it out. self reports whether q removes this
// server's member.
func (c *conn) reconfigure(ctx context.Context, q *reconfigRequest) (self bool, z zk.Zxid, err error) {
	if !c.srv.Reconfig {
		return false, 0, zk.ErrReconfigDisabled
	}
	data, st, z, err := c.listener.Read(ctx, zkproto.ConfigPath, false)
	switch {
	case err != nil:
		return false, z, err
	case c.readOnly:
		return false, z, zk.ErrNotReadOnly
	case len(data) == 0 && c.srv.Member.Addr() == "":
		return false, z, zk.ErrUnimplemented // the member is standalone, so no other could reach it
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

// reconfigError returns the client's error for a change that has failed. Some codes
// end a connection, because they usually mean that m cannot serve. While it can, they
// are about the other server, and the client gets one of ZooKeeper's instead.
func reconfigError(m *zk.Member, err error) error {
	switch code := zk.CodeOf(err); {
	case !closesSilently(code), m.Err() != nil, m.RoleInfo().Leader == "":
		return err
	case code == zk.ErrNotMember, code == zk.ErrWiped:
		return &zk.Error{Op: "reconfig", Code: zk.ErrBadArguments, Err: err}
	}
	return &zk.Error{Op: "reconfig", Code: zk.ErrNoQuorumForConfig, Err: err}
}

// removeReplaced handles the servers that both leave and join, and returns the
// rest of leave. It removes one that does not answer, to make room for its
// successor. It keeps one that answers, because a removal would stop it. The
// join then changes that one.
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

// changeMembers makes the changes one by one. A removal cannot be undone, so
// every step that may be refused comes before the first removal. The member m
// itself goes last, because it can do nothing afterwards.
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

// orderLosses sorts the members to demote or remove: first those that do not
// answer, and m last. Every step then has a quorum if the last one has. It
// fails if the last one has none. The leader checks a single loss by itself.
func orderLosses(ctx context.Context, m *zk.Member, losing []string, join []serverLine) error {
	if len(losing) < 2 {
		return nil
	}
	members, err := m.Members(ctx)
	if err != nil {
		return err
	}
	rank := map[string]int{}
	voters := map[string]bool{} // those that remain, and whether each answers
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
			voters[s.ID] = true // if it does not answer, adding it fails before any loss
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

// changes returns the servers to add or change, and the ids to remove. If q has
// a whole new list, they are the difference between that list and have (OP-43).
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
		// The unchanged members of a whole list are skipped, so they need not be running.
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

// serverLine is a server as a client names it.
type serverLine struct {
	zk.Peer
	client string // host:port, or ""
}

// parseServer reads "server.ID=HOST:PORT:PORT:ROLE;[HOST:]PORT", of which "server.",
// the role and what follows the semicolon may be missing.
func parseServer(text string) (s serverLine, ok bool) {
	text, client, _ := strings.Cut(text, ";")
	client, _, _ = strings.Cut(client, ";") // a port for TLS may follow
	if s.Peer, ok = parsePeer(text); !ok || strings.TrimSpace(client) == "" {
		return s, ok
	}
	if !strings.Contains(client, ":") {
		client = ":" + client
	}
	host, port, _ := net.SplitHostPort(strings.TrimSpace(client))
	if host == "" || net.ParseIP(host).IsUnspecified() { // a wildcard cannot be dialed
		host, _, _ = net.SplitHostPort(s.Addr)
	}
	s.client = net.JoinHostPort(host, port)
	return s, isPort(port)
}

func isPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

// parsePeer reads a server's line up to the semicolon.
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
