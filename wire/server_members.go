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

// Java's clients read the list of members in /zookeeper/config. They expect each
// to have a numeric id and two different ports, as ZooKeeper's servers do. Our
// members have a name and one port. So the server makes up the rest for clients,
// and accepts those numbers in place of the names.

// configEntry is a line of the configuration.
type configEntry struct {
	id           string
	number       int64  // the id that clients see
	addr, client string // the host:port at which members and clients reach it; client may be ""
	voter        bool
}

// parseConfig parses the config znode. A member whose id is not a number gets
// the CRC-32 of its id, which stays the same when other members come and go. If
// that number is taken, it gets the next free one.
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
		// The address ends with its port twice.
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

// idOf returns the id of the member that a client names by its number or its
// id. It returns an unknown name unchanged.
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

// forClients returns the text of the config znode as clients see it (WP-91). It
// adds a comment with the id of each member whose id is not a number.
func forClients(config string) string {
	list, version := parseConfig(config)
	if len(list) == 0 {
		return config
	}
	var b strings.Builder
	for _, s := range list {
		host, text, err := net.SplitHostPort(s.addr)
		port, _ := strconv.Atoi(text)
		if err != nil { // a custom Transport may have addresses without a port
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

// clientStat returns a znode's Stat as clients see it. For the config znode,
// the length is that of the text from forClients.
func (c *conn) clientStat(path string, st zk.Stat) zk.Stat {
	if path == zkproto.ConfigPath && st.DataLength > 0 {
		st.DataLength = len(forClients(configText(c.ctx, c.srv.Member)))
	}
	return st
}

// announce tells the ensemble where clients reach this server, so that the
// clients of other members learn of it (WP-87). An address that the program has
// set with Member.SetClientAddr takes precedence.
func (s *Server) announce() {
	addr := s.registry.clientAddr(s.Member.Addr())
	if addr == "" {
		return
	}
	if err := s.Member.OfferClientAddr(s.life, addr); err != nil && s.life.Err() == nil && s.Member.Err() == nil {
		s.log.Warn("clients of other members do not learn of this one's port", "addr", addr, "err", err)
	}
}

// configText returns the config znode's text as it is stored. That is empty for
// an ensemble that has never had a second member.
func configText(ctx context.Context, m *zk.Member) (text string) {
	m.View(ctx, func(v *zk.View) error {
		z, err := v.Get(zkproto.ConfigPath)
		text = z.Data
		return err
	})
	return text
}
