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

// telnetInterrupt is the byte sequence that telnet sends when its user
// interrupts it. If a connection begins with these bytes, the server closes the
// connection (WP-61).
const telnetInterrupt = "\xff\xf4\xff\xfd"

// words lists ZooKeeper's four-letter words, which are plain-text monitoring
// commands that are sent to the client port (section 8 of
// docs/internals/spec/wire-protocol.md). The value is true if the command works
// only while the server is serving clients.
var words = map[string]bool{
	"conf": true, "cons": true, "crst": true, "dirs": true, "dump": true, "hash": true, "mntr": true, "srst": true,
	"srvr": true, "stat": true, "wchc": true, "wchp": true, "wchs": true,
	"envi": false, "gtmk": false, "isro": false, "ruok": false, "stmk": false,
}

// isWord reports whether b, the first four bytes of a connection, is a
// four-letter command rather than the length prefix of a frame.
func isWord(b []byte) bool {
	_, ok := words[string(b)]
	return ok || string(b) == telnetInterrupt
}

// allowedWords returns the set of four-letter words that the server answers,
// given the values of Server.Words and Server.ReadOnly (WP-61).
func allowedWords(list []string, readOnly bool) map[string]bool {
	set := map[string]bool{}
	if list == nil {
		set["srvr"], set["isro"] = true, readOnly
	}
	for _, w := range list {
		w = strings.TrimSpace(w)
		if w == "*" {
			for w := range words {
				set[w] = true
			}
		}
		set[w] = true
	}
	return set
}

// notServing is the answer to a command while the server is not serving
// clients. It must match ZooKeeper's text, because tools search for that text.
const notServing = "This ZooKeeper instance is not currently serving requests"

// wordTime limits how long a monitoring command waits for responses from other
// members.
const wordTime = time.Second

// word returns the answer to the four-letter word w. in is the connection's
// input, from which the four bytes of w have not been consumed yet. Only stmk
// uses in, to read its argument.
func (m *monitor) word(ctx context.Context, w string, in *frames) string {
	if !m.allowed[w] {
		return w + " is not executed because it is not in the whitelist.\n"
	}
	mode := m.mode()
	if words[w] && mode == servingNothing { // This word works only while the server is serving (WP-63).
		if w == "hash" {
			return notServing
		}
		return notServing + "\n"
	}
	ctx, cancel := context.WithTimeout(ctx, wordTime)
	defer cancel()
	switch w {
	case "ruok":
		return "imok"
	case "isro":
		return [...]string{"null", "ro", "rw"}[mode]
	case "gtmk":
		return strconv.FormatInt(m.traceMask.Load(), 10)
	case "stmk":
		b, err := in.peek(12)
		if err != nil {
			return ""
		}
		m.traceMask.Store(int64(binary.BigEndian.Uint64(b[4:])))
		return strconv.FormatInt(m.traceMask.Load(), 10)
	case "envi":
		return m.environment()
	case "srvr":
		return m.head() + m.summary(ctx)
	case "stat":
		return m.head() + "Clients:\n" + m.clients(false) + "\n" + m.summary(ctx)
	case "cons":
		return m.clients(true) + "\n"
	case "crst":
		m.resetConns()
		return "Connection stats reset.\n"
	case "srst":
		m.counters.reset()
		return "Server stats reset.\n"
	case "conf":
		return m.configuration(ctx)
	case "dirs":
		st := m.member.Stats()
		return fmt.Sprintf("datadir_size: %d\nlogdir_size: %d\n", st.DataBytes, st.LogBytes)
	case "dump":
		return m.dump(ctx)
	case "mntr":
		return m.mntr(ctx)
	case "hash":
		var b strings.Builder
		for _, d := range m.member.Digests() {
			fmt.Fprintf(&b, "%x: %d\n", uint64(d.Zxid), d.Sum)
		}
		return b.String()
	}
	return m.watches(ctx, w)
}

// head returns the lines with which the answers to the srvr and stat commands
// begin.
func (m *monitor) head() string {
	text := "Zookeeper version: " + m.version + "\n"
	if m.mode() == servingReadOnly {
		text += "READ-ONLY mode; serving only read-only clients\n"
	}
	return text
}

// summary returns the lines of counters with which the answers to the srvr and
// stat commands end.
func (m *monitor) summary(ctx context.Context) string {
	st, ms := m.stats(), m.member.Stats()
	mode := m.serverState(ctx)
	text := fmt.Sprintf("Latency min/avg/max: %d/%s/%d\nReceived: %d\nSent: %d\nConnections: %d\nOutstanding: "+
		"%d\nZxid: %v\nMode: %s\n",
		st.MinLatency.Milliseconds(), double(millis(st.AvgLatency)), st.MaxLatency.Milliseconds(), st.Received, st.Sent,
		st.Connections, st.Outstanding, ms.Applied, mode)
	if ms.CaughtUp {
		text += fmt.Sprintf("Node count: %d\n", ms.Znodes+1) // ZooKeeper counts the root twice (DM-16).
	}
	if mode == "leader" {
		last, lowest, highest := proposalSizes(&ms)
		text += fmt.Sprintf("Proposal sizes last/min/max: %d/%d/%d\n", last, lowest, highest)
	}
	if ms.SpaceWarning != "" { // ZooKeeper has no such line, so add it last, where it won't confuse parsers.
		text += "Space warning: " + ms.SpaceWarning + "\n"
	}
	return text
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// double formats a number as Java does, with one to four decimal places.
func double(v float64) string {
	t := strings.TrimRight(strconv.FormatFloat(v, 'f', 4, 64), "0")
	if strings.HasSuffix(t, ".") {
		t += "0"
	}
	return t
}

// clients returns one line for each connection, for the stat and cons commands
// (WP-65).
func (m *monitor) clients(detailed bool) string {
	lines := []string{}
	for _, t := range m.conns() {
		lines = append(lines, m.line(&t, detailed))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// line formats one connection for the stat command or, if detailed is true, for
// the cons command.
func (m *monitor) line(t *connInfo, detailed bool) string {
	b := fmt.Sprintf(" /%v[%d](queued=%d,recved=%d,sent=%d", t.addr, t.interest, t.queued, t.recv, t.send)
	if detailed && t.session != 0 {
		b += fmt.Sprintf(",sid=%v,lop=%s,est=%d,to=%d", t.session, t.op, t.began.UnixMilli(),
			t.timeout.Milliseconds())
		if t.xid >= 0 {
			b += fmt.Sprintf(",lcxid=0x%x", t.xid)
		}
		b += fmt.Sprintf(",lzxid=%v,lresp=%d,llat=%d,minlat=%d,avglat=%d,maxlat=%d", t.zxid,
			m.sinceStart(t.answered).Milliseconds(), t.took.Milliseconds(),
			t.latency.min.Milliseconds(), t.latency.avg().Milliseconds(), t.latency.max.Milliseconds())
	}
	return b + ")\n"
}

// environment returns the answer to the envi command, which describes the
// server's version, machine and runtime.
func (m *monitor) environment() string {
	host, _ := os.Hostname()
	return "Environment:\nzookeeper.version=" + m.version + "\nhost.name=" + host + "\ngo.version=" +
		runtime.Version() +
		"\nos.name=" + runtime.GOOS + "\nos.arch=" + runtime.GOARCH + "\n"
}

// watches returns the answer to one of the commands that report watches: wchs
// (a summary), wchc (by session) or wchp (by path).
func (m *monitor) watches(ctx context.Context, w string) string {
	list, err := m.watched(ctx, w == "wchs")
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

// configuration returns the answer to the conf command. The command requires no
// authentication, so the answer leaves out file system paths such as the data
// directory.
func (m *monitor) configuration(ctx context.Context) string {
	lowest, highest := m.member.SessionTimeouts()
	highest = max(lowest, min(highest, m.maxTimeout))
	st := m.member.Stats()
	config, self := configText(ctx, m.member), m.member.ID()
	list, _ := parseConfig(config)
	for _, v := range list {
		if v.id == self {
			self = strconv.FormatInt(v.number, 10)
		}
	}
	text := fmt.Sprintf("clientPort=%d\nsecureClientPort=%d\ndataDir=\ndataDirSize=%d\ndataLogDir=\n"+
		"dataLogSize=%d\ntickTime=%d\nmaxClientCnxns=%d\nminSessionTimeout=%d\nmaxSessionTimeout=%d\n"+
		"clientPortListenBacklog=-1\nserverId=%s\n",
		m.portOf(portPlain), m.portOf(portTLS), st.DataBytes, st.LogBytes, m.tick.Milliseconds(), m.perAddress,
		lowest.Milliseconds(), highest.Milliseconds(), self)
	if config == "" {
		return text
	}
	_, peer, _ := net.SplitHostPort(m.member.Addr())
	kind := 0
	if m.member.Role() == zk.RoleNonVoter {
		kind = 1
	}
	return text + fmt.Sprintf("initLimit=0\nsyncLimit=0\nelectionAlg=3\nelectionPort=%[1]s\nquorumPort=%[1]s\n"+
		"peerType=%[2]d\nmembership: \n%[3]s", peer, kind, forClients(config))
}

// dump returns the answer to the dump command, which lists the ensemble's
// sessions and ephemeral znodes, and this server's connections. As the expiry
// time of a session it shows an upper bound, which is one full timeout from
// now.
func (m *monitor) dump(ctx context.Context) string {
	sessions, err := m.member.Sessions(ctx)
	if err != nil {
		return notServing + "\n"
	}
	var b strings.Builder
	b.WriteString("SessionTracker dump:\n")
	if m.member.Role() == zk.RoleLeader {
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
		paths, _ := m.member.Ephemerals(ctx, i.ID)
		for _, p := range paths {
			if m.member.Listed(p) {
				b.WriteString("\t" + p + "\n")
			}
		}
	}
	sets, n := map[time.Duration][]string{}, 0
	for _, t := range m.conns() {
		at := (t.heard.Sub(m.began) + t.timeout).Truncate(time.Second) + time.Second
		sets[at] = append(sets[at], fmt.Sprintf("\tip: /%v sessionId: %v\n", t.addr, t.session))
		n++
	}
	fmt.Fprintf(&b, "Connections dump:\nConnections Sets (%d)/(%d):\n", len(sets), n)
	writeSets(&b, sets, func(d time.Duration) time.Time { return m.began.Add(d) })
	return b.String()
}

// writeSets writes groups of sessions or connections for the dump command,
// ordered by their expiry time. The map holds the output lines of each group,
// and the last argument is a function that converts a key of the map to that
// group's expiry time.
func writeSets(b *strings.Builder, sets map[time.Duration][]string, at func(time.Duration) time.Time) {
	for _, d := range slices.Sorted(maps.Keys(sets)) {
		fmt.Fprintf(b, "%d expire at %s:\n", len(sets[d]), at(d).Format(time.UnixDate))
		slices.Sort(sets[d])
		b.WriteString(strings.Join(sets[d], ""))
	}
}
