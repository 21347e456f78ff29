// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// configuration answers conf. The word asks for no password, so paths of the host are not told.
func (s *Server) configuration(ctx context.Context) string {
	lowest, highest := s.Member.SessionTimeouts()
	st := s.Member.Stats()
	tick := s.Tick
	if tick <= 0 {
		tick = 2 * time.Second
	}
	config, self := s.ensemble(ctx), s.Member.ID()
	list, _ := serversOf(config)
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

// portOf is the number of a port, -1 where there is none.
func (s *Server) portOf(p port) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l, kind := range s.listeners {
		if a, ok := l.Addr().(*net.TCPAddr); ok && (kind == p || kind == portBoth) {
			return a.Port
		}
	}
	return -1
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

// monitor answers mntr.
func (s *Server) monitor(ctx context.Context) string {
	var b strings.Builder
	for key, value := range s.Figures(ctx) {
		emitFlat(key, value, func(key string, value any) {
			if v, ok := value.(float64); ok {
				value = double(v)
			}
			fmt.Fprintf(&b, "zk_%s\t%v\n", key, value)
		})
	}
	return b.String()
}

// Figures yields ZooKeeper's metrics by their names, as far as zk has something
// for them to show. They are those of mntr, for programs that show figures in
// another way. A value is a string, an int64, a float64, a zk.Summary of times
// or numbers, or a map from namespaces to numbers or their summaries.
func (s *Server) Figures(ctx context.Context) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		if s.Member == nil {
			return
		}
		going := true
		s.emitMetrics(ctx, func(key string, value any) {
			switch v := value.(type) {
			case int:
				value = int64(v)
			case uint64:
				value = int64(v)
			}
			going = going && yield(key, value)
		})
	}
}

func (s *Server) emitMetrics(ctx context.Context, emit func(key string, value any)) {
	st, m, mode := s.Stats(), s.Member.Stats(), s.mode(ctx)
	s.stats.mu.Lock()
	sizes := s.stats.responses
	s.stats.mu.Unlock()
	emit("version", s.version())
	emit("server_state", mode)
	emit("avg_latency", millis(st.AvgLatency))
	emit("min_latency", st.MinLatency.Milliseconds())
	emit("max_latency", st.MaxLatency.Milliseconds())
	emit("packets_received", st.Received)
	emit("packets_sent", st.Sent)
	emit("num_alive_connections", st.Connections)
	emit("outstanding_requests", st.Outstanding)
	emit("znode_count", m.Znodes+1) // DM-16
	emit("watch_count", m.Watches)  // WT-39
	emit("ephemerals_count", m.Ephemerals)
	emit("approximate_data_size", m.DataBytes)
	emit("global_sessions", m.Sessions)
	emit("local_sessions", m.LocalSessions)
	emit("uptime", st.Uptime.Milliseconds())
	emit("last_client_response_size", sizes.last)
	emit("min_client_response_size", sizes.min)
	emit("max_client_response_size", sizes.max)
	emit("connection_rejected", st.Rejected)
	emit("auth_failed_count", st.AuthFailed)
	emit("outstanding_tls_handshake", s.handshakes.Load())
	if open, highest, ok := descriptors(); ok {
		emit("open_file_descriptor_count", open)
		emit("max_file_descriptor_count", highest)
	}
	s.emitMeasurements(ctx, mode, &st, &m, emit)
	config := s.ensemble(ctx)
	if config == "" {
		emit("quorum_size", 1)
		return
	}
	emit("quorum_size", strings.Count(config, ":participant"))
	switch mode {
	case "leader":
		emit("peer_state", "leading - broadcast")
		followers, observers := 0, 0
		list, _ := s.Member.Members(ctx)
		for _, i := range list {
			switch {
			case i.ID == s.Member.ID() || i.LastSeen.IsZero():
			case i.Voter:
				followers++
			default:
				observers++
			}
		}
		emit("learners", followers+observers)
		emit("synced_followers", followers)
		emit("synced_non_voting_followers", 0)
		emit("synced_observers", observers)
	case "follower":
		emit("peer_state", "following - broadcast")
	case "observer":
		emit("peer_state", "observing - broadcast")
	}
}

// descriptors counts the files that the process has open, where the system tells.
func descriptors() (open, highest int, ok bool) {
	list, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, 0, false
	}
	limits, err := os.ReadFile("/proc/self/limits")
	if err != nil {
		return 0, 0, false
	}
	_, after, found := strings.Cut(string(limits), "Max open files")
	fields := strings.Fields(after)
	if !found || len(fields) == 0 {
		return 0, 0, false
	}
	highest, err = strconv.Atoi(fields[0])
	return len(list), highest, err == nil
}
