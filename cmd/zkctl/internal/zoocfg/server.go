// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"cmp"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// Server is a parsed line of the form
// server.N=HOST:PORT:PORT[:ROLE][;[HOST:]PORT].
type Server struct {
	Setting
	ID         string // the number N, without leading zeros
	Addr       string // HOST with the first PORT; the second PORT is for elections
	MoreAddrs  bool   // the line lists further addresses, separated by |
	Observer   bool
	ClientAddr string // host:port, :port or ""
}

const hostPattern = `(\[[^\[\]]+\]|[^\[\]:]+)`

var (
	quorumAddr = regexp.MustCompile(`^` + hostPattern + `:(\d+):(\d+)(?::(?i:(observer|participant)))?$`)
	clientAddr = regexp.MustCompile(`^(?:` + hostPattern + `:)?(\d+)$`)
	hostName   = regexp.MustCompile(`^[\pL\d_.-]+$`)
)

func parseServer(line Setting) (Server, error) {
	s := Server{Setting: line}
	var ok bool
	if s.ID, ok = parseID(strings.TrimPrefix(line.Key, "server.")); !ok {
		return s, line.Errorf("a number must follow the dot")
	}
	bad := line.Errorf("%q is not HOST:PORT:PORT[:ROLE][;[HOST:]PORT], with an IPv6 address in brackets%s",
		line.Value, commentHint(line.Value))
	addrs, client, _ := strings.Cut(line.Value, ";")
	role := ""
	for text := range strings.SplitSeq(addrs, "|") {
		m := quorumAddr.FindStringSubmatch(strings.TrimSpace(text))
		if m == nil || role != "" && m[4] != "" && !strings.EqualFold(role, m[4]) {
			return s, bad
		}
		addr, ok := JoinAddr(m[1], m[2])
		if _, electionOK := JoinAddr(m[1], m[3]); !ok || !electionOK || strings.HasSuffix(addr, ":0") {
			return s, bad
		}
		s.MoreAddrs = s.Addr != ""
		if !s.MoreAddrs {
			s.Addr = addr
		}
		role = cmp.Or(role, m[4])
	}
	s.Observer = strings.EqualFold(role, "observer")
	client = strings.TrimSpace(client)
	if client != "" {
		m := clientAddr.FindStringSubmatch(client)
		if m == nil {
			return s, bad
		}
		if s.ClientAddr, ok = JoinAddr(m[1], m[2]); !ok {
			return s, bad
		}
	}
	return s, nil
}

// JoinAddr combines host and port into the form host:port, and reports whether
// both are valid. host may be a name, an IP address with or without brackets,
// or empty.
func JoinAddr(host, port string) (string, bool) {
	if len(host) > 2 && host[0] == '[' && host[len(host)-1] == ']' {
		host = host[1 : len(host)-1]
	}
	ip, notIP := netip.ParseAddr(host)
	name := host
	if notIP == nil {
		host, name = ip.String(), ip.Zone()
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return net.JoinHostPort(host, strconv.FormatUint(n, 10)), err == nil && (name == "" || hostName.MatchString(name))
}
