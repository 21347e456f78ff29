// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// telnetInterrupt is what telnet sends for an interrupt; it closes the connection (WP-61).
const telnetInterrupt = "\xff\xf4\xff\xfd"

// words are the four-letter words (section 8 of docs/spec/wire-protocol.md).
// True: they need a server that serves.
var words = map[string]bool{
	"conf": true, "cons": true, "crst": true, "dirs": true, "dump": true, "hash": true, "mntr": true, "srst": true,
	"srvr": true, "stat": true, "wchc": true, "wchp": true, "wchs": true,
	"envi": false, "gtmk": false, "isro": false, "ruok": false, "stmk": false,
}

func isWord(b []byte) bool {
	_, ok := words[string(b)]
	return ok || string(b) == telnetInterrupt
}

// allowedWords is the set of words that are answered (WP-61).
func allowedWords(list []string, readOnly bool) map[string]bool {
	set := map[string]bool{}
	if list == nil {
		set["srvr"], set["isro"] = true, readOnly
	}
	for _, w := range list {
		if w = strings.TrimSpace(w); w == "*" {
			for w := range words {
				set[w] = true
			}
		}
		set[w] = true
	}
	return set
}

const notServing = "This ZooKeeper instance is not currently serving requests"

// wordTime bounds what a word may ask other members.
const wordTime = time.Second

func (s *Server) handleWord(c *conn, w string) string {
	if !s.words[w] {
		return w + " is not executed because it is not in the whitelist.\n"
	}
	what := s.state.now()
	if words[w] && what == servingNothing { // WP-63
		if w == "hash" {
			return notServing
		}
		return notServing + "\n"
	}
	ctx, cancel := context.WithTimeout(s.life, wordTime)
	defer cancel()
	switch w {
	case "ruok":
		return "imok"
	case "isro":
		return [...]string{"null", "ro", "rw"}[what]
	case "gtmk":
		return strconv.FormatInt(s.traceMask.Load(), 10)
	case "stmk":
		b, err := c.in.peek(12)
		if err != nil {
			return ""
		}
		s.traceMask.Store(int64(binary.BigEndian.Uint64(b[4:])))
		return strconv.FormatInt(s.traceMask.Load(), 10)
	case "envi":
		return s.environment()
	case "srvr":
		return s.head() + s.summary(ctx)
	case "stat":
		return s.head() + "Clients:\n" + s.clients(false) + "\n" + s.summary(ctx)
	case "cons":
		return s.clients(true) + "\n"
	case "crst":
		for _, c := range s.listConns() {
			c.usage.reset()
		}
		return "Connection stats reset.\n"
	case "srst":
		s.stats.reset()
		return "Server stats reset.\n"
	case "conf":
		return s.configuration(ctx)
	case "dirs":
		st := s.Member.Stats()
		return fmt.Sprintf("datadir_size: %d\nlogdir_size: %d\n", st.DataBytes, st.LogBytes)
	case "dump":
		return s.dump(ctx)
	case "mntr":
		return s.mntr(ctx)
	case "hash":
		var b strings.Builder
		for _, d := range s.Member.Digests() {
			fmt.Fprintf(&b, "%x: %d\n", uint64(d.Zxid), d.Sum)
		}
		return b.String()
	}
	return s.watches(ctx, w)
}

func (s *Server) head() string {
	text := "Zookeeper version: " + s.version() + "\n"
	if s.state.now() == servingReadOnly {
		text += "READ-ONLY mode; serving only read-only clients\n"
	}
	return text
}

func (s *Server) summary(ctx context.Context) string {
	st, m := s.Stats(), s.Member.Stats()
	mode := s.serverState(ctx)
	text := fmt.Sprintf("Latency min/avg/max: %d/%s/%d\nReceived: %d\nSent: %d\nConnections: %d\nOutstanding: "+
		"%d\nZxid: %v\nMode: %s\nNode count: %d\n",
		st.MinLatency.Milliseconds(), double(millis(st.AvgLatency)), st.MaxLatency.Milliseconds(), st.Received, st.Sent,
		st.Connections, st.Outstanding, m.Applied, mode, m.Znodes+1) // DM-16
	if mode == "leader" {
		last, lowest, highest := proposalSizes(&m)
		text += fmt.Sprintf("Proposal sizes last/min/max: %d/%d/%d\n", last, lowest, highest)
	}
	return text
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// double prints a number as Java does, with four digits at most.
func double(v float64) string {
	t := strings.TrimRight(strconv.FormatFloat(v, 'f', 4, 64), "0")
	if strings.HasSuffix(t, ".") {
		t += "0"
	}
	return t
}

// clients lists the connections, one a line (WP-65).
func (s *Server) clients(detailed bool) string {
	lines := []string{}
	for _, c := range s.listConns() {
		lines = append(lines, c.line(detailed))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

func (c *conn) line(detailed bool) string {
	t := c.info()
	b := fmt.Sprintf(" /%v[%d](queued=%d,recved=%d,sent=%d", t.addr, t.interest, t.queued, t.recv, t.send)
	if detailed && t.session != nil {
		b += fmt.Sprintf(",sid=%v,lop=%s,est=%d,to=%d", t.session.ID(), t.op, c.began.UnixMilli(),
			t.timeout.Milliseconds())
		if t.xid >= 0 {
			b += fmt.Sprintf(",lcxid=0x%x", t.xid)
		}
		b += fmt.Sprintf(",lzxid=%v,lresp=%d,llat=%d,minlat=%d,avglat=%d,maxlat=%d", t.zxid,
			t.answered.Milliseconds(), t.took.Milliseconds(),
			t.latency.min.Milliseconds(), t.latency.avg().Milliseconds(), t.latency.max.Milliseconds())
	}
	return b + ")\n"
}

func (s *Server) environment() string {
	host, _ := os.Hostname()
	return "Environment:\nzookeeper.version=" + s.version() + "\nhost.name=" + host + "\ngo.version=" +
		runtime.Version() +
		"\nos.name=" + runtime.GOOS + "\nos.arch=" + runtime.GOARCH + "\n"
}

// watches answers wchs, wchc and wchp.
func (s *Server) watches(ctx context.Context, w string) string {
	list, err := s.watched(ctx, w == "wchs")
	if err != nil {
		return notServing + "\n"
	}
	if w == "wchs" {
		sessions, paths, total := watchSummary(list)
		return fmt.Sprintf("%d connections watching %d paths\nTotal watches:%d\n", sessions, paths, total)
	}
	key, value := watchSession, watchPath
	if w == "wchp" {
		key, value = value, key
	}
	keys, values := grouped(list, key, value)
	var b strings.Builder
	for _, k := range keys {
		b.WriteString(k + "\n")
		for _, v := range values[k] {
			b.WriteString("\t" + v + "\n")
		}
	}
	return b.String() + "\n"
}

// configuration answers conf. The word asks for no password, so paths of the host are not told.
func (s *Server) configuration(ctx context.Context) string {
	lowest, highest := s.Member.SessionTimeouts()
	st := s.Member.Stats()
	tick := s.Tick
	if tick <= 0 {
		tick = 2 * time.Second
	}
	config, self := s.configText(ctx), s.Member.ID()
	list, _ := parseConfig(config)
	for _, v := range list {
		if v.id == self {
			self = strconv.FormatInt(v.number, 10)
		}
	}
	text := fmt.Sprintf("clientPort=%d\nsecureClientPort=%d\ndataDir=\ndataDirSize=%d\ndataLogDir=\n"+
		"dataLogSize=%d\ntickTime=%d\nmaxClientCnxns=%d\nminSessionTimeout=%d\nmaxSessionTimeout=%d\n"+
		"clientPortListenBacklog=-1\nserverId=%s\n",
		s.portOf(portPlain), s.portOf(portTLS), st.DataBytes, st.LogBytes, tick.Milliseconds(), s.limits.clients(),
		lowest.Milliseconds(), highest.Milliseconds(), self)
	if config == "" {
		return text
	}
	_, peer, _ := net.SplitHostPort(s.Member.Addr())
	kind := 0
	if s.Member.Role() == zk.RoleNonVoter {
		kind = 1
	}
	return text + fmt.Sprintf("initLimit=0\nsyncLimit=0\nelectionAlg=3\nelectionPort=%[1]s\nquorumPort=%[1]s\n"+
		"peerType=%[2]d\nmembership: \n%[3]s", peer, kind, forClients(config))
}

// dump answers with the ensemble's sessions and ephemerals, and this server's
// connections. When a session expires the leader alone knows, so the time is
// the latest there can be.
func (s *Server) dump(ctx context.Context) string {
	sessions, err := s.Member.Sessions(ctx)
	if err != nil {
		return notServing + "\n"
	}
	var b strings.Builder
	b.WriteString("SessionTracker dump:\n")
	if s.Member.Role() == zk.RoleLeader {
		sets := map[time.Duration][]string{}
		for _, i := range sessions {
			sets[i.Timeout] = append(sets[i.Timeout], "\t"+i.ID.String()+"\n")
		}
		fmt.Fprintf(&b, "Session Sets (%d)/(%d):\n", len(sets), len(sessions))
		writeSets(&b, sets, func(d time.Duration) time.Time { return time.Now().Add(d) })
	} else {
		fmt.Fprintf(&b, "Global Sessions(%d):\n", len(sessions))
		for _, i := range sessions {
			fmt.Fprintf(&b, "%v\t%dms\n", i.ID, i.Timeout.Milliseconds())
		}
	}
	owners := slices.DeleteFunc(sessions, func(i zk.SessionInfo) bool { return i.Ephemerals == 0 })
	fmt.Fprintf(&b, "ephemeral nodes dump:\nSessions with Ephemerals (%d):\n", len(owners))
	for _, i := range owners {
		fmt.Fprintf(&b, "%v:\n", i.ID)
		paths, _ := s.Member.Ephemerals(ctx, i.ID)
		for _, p := range paths {
			if s.Member.Listed(p) {
				b.WriteString("\t" + p + "\n")
			}
		}
	}
	sets, n := map[time.Duration][]string{}, 0
	for _, c := range s.listConns() {
		c.mu.Lock()
		session, timeout := c.session, c.timeout
		c.mu.Unlock()
		id := zk.SessionID(0)
		if session != nil {
			id = session.ID()
		}
		at := (c.usage.lastContact().Sub(s.began) + timeout).Truncate(time.Second) + time.Second
		sets[at] = append(sets[at], fmt.Sprintf("\tip: /%v sessionId: %v\n", c.raw.RemoteAddr(), id))
		n++
	}
	fmt.Fprintf(&b, "Connections dump:\nConnections Sets (%d)/(%d):\n", len(sets), n)
	writeSets(&b, sets, func(d time.Duration) time.Time { return s.began.Add(d) })
	return b.String()
}

func writeSets(b *strings.Builder, sets map[time.Duration][]string, at func(time.Duration) time.Time) {
	for _, d := range slices.Sorted(maps.Keys(sets)) {
		fmt.Fprintf(b, "%d expire at %s:\n", len(sets[d]), at(d).Format(time.UnixDate))
		slices.Sort(sets[d])
		b.WriteString(strings.Join(sets[d], ""))
	}
}
