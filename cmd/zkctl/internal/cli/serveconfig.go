// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
)

// serveFlags say what zkctl serve runs.
type serveFlags struct {
	id, dir                             string
	peerAddr, clientAddr                string
	members, join                       []string
	discover, zone                      string
	observer                            bool
	voters                              int
	tick                                time.Duration
	minTimeout                          time.Duration
	maxTimeout                          time.Duration
	superDigest                         string
	enforceQuota                        bool
	reapInterval                        time.Duration
	perAddress                          int
	words                               []string
	readOnly                            bool
	localSessions, upgradeLocalSessions bool
	reconfig                            bool
	tls                                 tlsFiles
	peerCA, secretFile                  string
	plainToo                            bool
	logLevel                            string
	devCluster                          int
	adminAddr                           string
	adminAccess                         string

	peers []zk.Peer
	level slog.Level
	certs certs
}

// checkAddr checks an address. A missing host is fine.
func checkAddr(s string) error {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not host:port", s)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("%q has no port between 0 and 65535", s)
	}
	return nil
}

// defaultClientHost puts loopback in the place of a missing host in --client-addr, as for members, and says so: who meant all
// interfaces, which it once was, has to name them. It returns "" if there is a host.
func (f *serveFlags) defaultClientHost() string {
	if !strings.HasPrefix(f.clientAddr, ":") {
		return ""
	}
	port := f.clientAddr
	f.clientAddr = "127.0.0.1" + port
	return fmt.Sprintf("--client-addr %s is %s, for this host alone: say 0.0.0.0%[1]s for all interfaces", port, f.clientAddr)
}

// check finds mistakes before anything is opened.
func (f *serveFlags) check(given func(string) bool) error {
	if err := checkAddr(f.clientAddr); err != nil {
		return usagef("--client-addr: %w", err)
	}
	if f.adminAddr != "" {
		if err := checkAddr(f.adminAddr); err != nil {
			return usagef("--admin-addr: %w", err)
		}
	}
	if _, ok := adminAccess[f.adminAccess]; !ok {
		return usagef("--admin-access %s: it is read, write or operate", f.adminAccess)
	}
	if f.peerAddr != "" {
		if err := checkAddr(f.peerAddr); err != nil {
			return usagef("--peer-addr: %w", err)
		}
	}
	for name, d := range map[string]*time.Duration{"tick": &f.tick, "min-session-timeout": &f.minTimeout, "max-session-timeout": &f.maxTimeout, "container-check-interval": &f.reapInterval} {
		if *d < 0 || *d == 0 && given(name) || *d > 0 && *d < time.Millisecond {
			return usagef("--%s %v: it must be at least a millisecond", name, *d)
		}
	}
	if f.minTimeout == 0 {
		f.minTimeout = 2 * f.tick
	}
	if f.maxTimeout == 0 {
		f.maxTimeout = max(20*f.tick, f.minTimeout)
	}
	if f.minTimeout > f.maxTimeout {
		return usagef("--min-session-timeout %v is longer than --max-session-timeout %v", f.minTimeout, f.maxTimeout)
	}
	if f.perAddress < 0 {
		return usagef("--max-connections-per-address %d: it must not be negative", f.perAddress)
	}
	for _, w := range f.words {
		if w != "*" && len(w) != 4 {
			return usagef("--words %q: they have four letters", w)
		}
	}
	if f.upgradeLocalSessions && !f.localSessions {
		return usagef("--upgrade-local-sessions needs --local-sessions")
	}
	if user, hash, ok := strings.Cut(f.superDigest, ":"); f.superDigest != "" && (!ok || user == "" || hash == "") {
		return usagef("--super-digest: it is user:base64hash, as zkctl digest prints it")
	}
	if f.logLevel != "off" {
		if err := f.level.UnmarshalText([]byte(f.logLevel)); err != nil {
			return usagef("--log-level %s: it is debug, info, warn, error or off", f.logLevel)
		}
	}
	if err := f.checkMembers(given); err != nil {
		return err
	}
	return f.checkTLS()
}

func (f *serveFlags) checkMembers(given func(string) bool) error {
	if f.voters < 0 || f.voters > 15 || f.voters == 0 && given("voters") {
		return usagef("--voters %d: from 1 to 15, best an odd number", f.voters)
	}
	if f.devCluster < 0 || f.devCluster > 7 || f.devCluster == 0 && given("dev-cluster") {
		return usagef("--dev-cluster %d: from 1 to 7 members", f.devCluster)
	}
	if f.devCluster > 0 {
		for _, name := range [...]string{"member", "id", "peer-addr", "join", "discover"} {
			if given(name) {
				return usagef("--dev-cluster names its members by itself: leave --%s away", name)
			}
		}
		if !given("words") {
			f.words = []string{"*"} // so that every command can be tried
		}
		return nil
	}
	if f.observer && len(f.join) == 0 && f.discover == "" {
		return usagef("--observer needs --join or --discover")
	}
	if f.discover != "" {
		if _, err := discover.Names(f.discover).Gathering(); err != nil {
			return usagef("--discover: %w", err)
		}
		switch {
		case len(f.members)+len(f.join) > 0:
			return usagef("--discover finds the members: leave --member and --join away")
		case f.peerAddr == "":
			return usagef("--discover needs --peer-addr")
		}
		return nil
	}
	if f.voters > 0 && f.id == "" {
		return usagef("--voters needs --id, and --member or --join")
	}
	for _, addr := range f.join {
		if err := checkAddr(addr); err != nil {
			return usagef("--join: %w", err)
		}
	}
	if len(f.join) > 0 {
		switch {
		case len(f.members) > 0:
			return usagef("--join and --member: the ensemble knows its members already")
		case f.id == "" || f.dir == "" || f.peerAddr == "":
			return usagef("--join needs --id, --dir and --peer-addr")
		}
	}
	if len(f.members) == 0 {
		return nil
	}
	seen := map[string]bool{}
	for _, m := range f.members {
		id, addr, ok := strings.Cut(m, "=")
		if !ok || id == "" {
			return usagef("--member %q: it is id=host:port", m)
		}
		if err := checkAddr(addr); err != nil {
			return usagef("--member %s: %w", m, err)
		}
		if _, port, _ := net.SplitHostPort(addr); port == "0" {
			return usagef("--member %s: the other members have to know the port", m)
		}
		if seen[id] || seen[addr] {
			return usagef("--member %s: its id or address is there twice", m)
		}
		seen[id], seen[addr] = true, true
		f.peers = append(f.peers, zk.Peer{ID: id, Addr: addr, Voter: true})
	}
	switch {
	case f.id == "":
		return usagef("--member needs --id: which of them is this one?")
	case !seen[f.id] && f.voters == 0:
		return usagef("--id %s is not among the --member flags; with --voters it can join through them", f.id)
	case !seen[f.id] && f.peerAddr == "":
		return usagef("--id %s is not among the --member flags: it needs --peer-addr", f.id)
	case f.dir == "":
		return usagef("--member needs --dir: a member that forgets its vote may break the ensemble")
	}
	return nil
}

func (f *serveFlags) checkTLS() error {
	switch {
	case (f.tls.cert == "") != (f.tls.key == ""):
		return usagef("--tls-cert and --tls-key go together")
	case f.tls.cert == "" && f.tls.ca != "":
		return usagef("--tls-ca needs --tls-cert and --tls-key")
	case f.tls.cert == "" && f.peerCA != "":
		return usagef("--peer-ca needs --tls-cert and --tls-key")
	case f.tls.cert == "" && f.plainToo:
		return usagef("--plain-too is for a port with TLS")
	case f.secretFile != "" && f.peerCA != "":
		return usagef("--secret-file and --peer-ca are two ways to the same: leave one away")
	case f.secretFile != "" && f.id == "":
		return usagef("--secret-file needs --id")
	}
	return f.certs.open(f.id, f.tls, f.peerCA, f.secretFile)
}

func (f *serveFlags) logger(w io.Writer) *slog.Logger {
	if f.logLevel == "off" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: f.level}))
}
