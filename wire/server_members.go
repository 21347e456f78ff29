// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"hash/crc32"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Java clients parse the list of members in the znode /zookeeper/config, and
// expect each member to have a numeric ID and two different ports, as a
// ZooKeeper server does. A zk member has a string ID and a single port. The
// server therefore invents a numeric ID and a second port when it shows the
// list to clients, and accepts the numeric IDs in requests in place of the real
// ones.

// configEntry describes one member, as parsed from its line in
// /zookeeper/config.
type configEntry struct {
	id           string
	number       int64  // the numeric ID that clients see
	addr, client string // the member's host:port for other members, and for clients (may be "")
	voter        bool
}

// parseConfig parses the text of /zookeeper/config, and assigns each member the
// numeric ID that clients see. If a member's real ID is not a number, its
// numeric ID is the CRC-32 of the real ID, so that the number stays the same
// when other members join or leave. If that number is already taken, the member
// gets the next free number.
func parseConfig(config string) (list []configEntry, version string) {
	taken := map[int64]bool{}
	for line := range strings.Lines(config) {
		line = strings.TrimSpace(line)
		if v, ok := strings.CutPrefix(line, "version="); ok {
			version = v
		}
		id, rest, ok := strings.Cut(strings.TrimPrefix(line, "server."), "=")
		if !ok || id == "version" {
			continue
		}
		s := configEntry{id: id, number: -1}
		rest, s.client, _ = strings.Cut(rest, ";")
		if rest, ok = strings.CutSuffix(rest, ":observer"); !ok {
			rest, s.voter = strings.CutSuffix(rest, ":participant")
		}
		// The stored text is host:port:port with the same port twice, so drop
		// the second port.
		if i := strings.LastIndexByte(rest, ':'); i > 0 && strings.HasSuffix(rest[:i], rest[i:]) {
			rest = rest[:i]
		}
		s.addr = rest
		if n, err := strconv.ParseInt(id, 10, 64); err == nil && n >= 0 && strconv.FormatInt(n, 10) == id {
			s.number, taken[n] = n, true
		}
		list = append(list, s)
	}
	for i := range list {
		if s := &list[i]; s.number < 0 {
			for s.number = int64(crc32.ChecksumIEEE([]byte(s.id))); taken[s.number]; s.number++ {
			}
			taken[s.number] = true
		}
	}
	return list, version
}

// idOf returns the real ID of the member that a client has referred to as name,
// which may be the real ID or the numeric ID. If no member matches, idOf
// returns name unchanged.
func idOf(list []configEntry, name string) string {
	i := slices.IndexFunc(list, func(s configEntry) bool { return s.id == name })
	if i < 0 {
		i = slices.IndexFunc(list, func(s configEntry) bool { return strconv.FormatInt(s.number, 10) == name })
	}
	if i < 0 {
		return name
	}
	return list[i].id
}

// forClients converts the stored text of /zookeeper/config to the form that
// clients see, with numeric IDs and two different ports (WP-91). For each
// member whose real ID is not a number, it adds a comment line with the real
// ID.
func forClients(config string) string {
	list, version := parseConfig(config)
	if len(list) == 0 {
		return config
	}
	var b strings.Builder
	for _, s := range list {
		host, text, err := net.SplitHostPort(s.addr)
		port, _ := strconv.Atoi(text)
		if err != nil { // A custom Transport may use addresses without a port.
			host = s.addr
		} else if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		second, role, number := port+1, "observer", strconv.FormatInt(s.number, 10)
		if port == 65535 {
			second = port - 1
		}
		if s.voter {
			role = "participant"
		}
		b.WriteString("server." + number + "=" + host + ":" + strconv.Itoa(port) + ":" + strconv.Itoa(second) +
			":" + role)
		if s.client != "" {
			b.WriteString(";" + s.client)
		}
		b.WriteByte('\n')
		if number != s.id {
			b.WriteString("#name." + number + "=" + s.id + "\n")
		}
	}
	return b.String() + "version=" + version
}

// clientStat returns the Stat to send to a client for the znode at path. This
// is st, except that the data length of /zookeeper/config is adjusted to match
// the text that forClients produces.
func (c *conn) clientStat(path string, st zk.Stat) zk.Stat {
	if path == zkproto.ConfigPath && st.DataLength > 0 {
		st.DataLength = len(forClients(configText(c.ctx, c.srv.Member)))
	}
	return st
}

// announce publishes this server's client address in the ensemble, so that
// clients that are connected to other members learn of it (WP-87). If the host
// program has set an address with Member.SetClientAddr, clients learn that
// address instead.
func (s *Server) announce() {
	addr := s.registry.clientAddr(s.Member.Addr())
	if addr == "" {
		return
	}
	if err := s.Member.OfferClientAddr(s.life, addr); err != nil && s.life.Err() == nil && s.Member.Err() == nil {
		s.log.Warn("clients of other members do not learn of this one's port", "addr", addr, "err", err)
	}
}

// configText returns the stored text of /zookeeper/config, without the
// conversion that forClients applies. The text is empty if the ensemble has
// never had a second member.
func configText(ctx context.Context, m *zk.Member) (text string) {
	m.View(ctx, func(v *zk.View) error {
		z, err := v.Get(zkproto.ConfigPath)
		text = z.Data
		return err
	})
	return text
}
