// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// fields is the response to an AdminServer command, in a form that can be
// encoded as a JSON object.
type fields = map[string]any

// command describes one command of the AdminServer, which is ZooKeeper's HTTP
// interface for monitoring.
type command struct {
	names   string // the command's name followed by its aliases, separated by spaces
	always  bool   // the command also works while the server is not serving clients
	changes bool   // the command has side effects, so it requires a POST
	answer  func(m *monitor, ctx context.Context, args map[string][]string) (fields, error)
}

// commands returns the AdminServer commands that zk supports. Their responses
// have the same fields as in ZooKeeper, with session IDs as decimal numbers
// (OP-5). ZooKeeper's other commands are omitted, because zk has no
// corresponding data.
func commands() []command {
	return []command{
		{"configuration conf config", false, false, (*monitor).reportConfiguration},
		{"connection_stat_reset crst", false, true,
			func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
				m.resetConns()
				return fields{}, nil
			}},
		{"connections cons", false, false, func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
			return m.reportClients(true), nil
		}},
		{"dirs", false, false, func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
			st := m.member.Stats()
			return fields{"datadir_size": st.DataBytes, "logdir_size": st.LogBytes}, nil
		}},
		{"dump", false, false, (*monitor).reportDump},
		{"environment env envi", true, false,
			func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
				return pairs(m.environment(), func(key string) string { return key }), nil
			}},
		{"get_trace_mask gtmk", true, false,
			func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
				return fields{"tracemask": m.traceMask.Load()}, nil
			}},
		{"hash", false, false, func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
			list := []fields{}
			for _, d := range m.member.Digests() {
				list = append(list, fields{
					"zxid": strconv.FormatUint(uint64(d.Zxid), 16), "digest": strconv.FormatUint(d.Sum, 10),
					"digest_version": 1,
				})
			}
			return fields{"digests": list}, nil
		}},
		{"is_read_only isro", false, false, func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
			return fields{"read_only": m.mode() == servingReadOnly}, nil
		}},
		{"leader lead", false, false, func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
			p, ok := m.member.Leader()
			if !ok || configText(ctx, m.member) == "" {
				return fields{}, errors.New("server is not initialized")
			}
			host, _, _ := net.SplitHostPort(p.Addr)
			return fields{"is_leader": p.ID == m.member.ID(), "leader_id": p.ID, "leader_ip": host}, nil
		}},
		{"monitor mntr", true, false, func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
			all := fields{}
			for key, value := range m.metrics(ctx) {
				emitFlat(key, value, func(key string, value any) { all[key] = value })
			}
			return all, nil
		}},
		{"observers obsr", false, false, (*monitor).reportObservers},
		{"ruok", false, false, func(*monitor, context.Context, map[string][]string) (fields, error) {
			return fields{}, nil
		}},
		{"server_stats srvr", false, false,
			func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
				return m.reportStats(ctx), nil
			}},
		{"set_trace_mask stmk", true, true,
			func(m *monitor, _ context.Context, args map[string][]string) (fields, error) {
				n, err := strconv.ParseInt(first(args["traceMask"]), 10, 64)
				if err != nil {
					return fields{}, errors.New("traceMask is not a number")
				}
				m.traceMask.Store(n)
				return fields{"tracemask": n}, nil
			}},
		{"stat_reset srst", false, true, func(m *monitor, _ context.Context, _ map[string][]string) (fields, error) {
			m.counters.reset()
			return fields{}, nil
		}},
		{"stats stat", false, false, func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
			all := m.reportStats(ctx)
			for key, list := range m.reportClients(false) {
				all[key] = list
			}
			return all, nil
		}},
		{"system_properties sysp", true, false, func(*monitor, context.Context, map[string][]string) (fields, error) {
			return fields{}, nil
		}},
		{"voting_view", false, false, (*monitor).reportVoters},
		{"watch_summary wchs", false, false,
			func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
				list, err := m.watched(ctx, true)
				sessions, paths, total := watchSummary(list)
				return fields{"num_connections": sessions, "num_paths": paths, "num_total_watches": total}, err
			}},
		{"watches wchc", false, false, func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
			list, err := m.watched(ctx, false)
			_, paths := grouped(list, func(i zk.WatchInfo) string { return decimal(i.Session) }, watchPath)
			return fields{"session_id_to_watched_paths": paths}, err
		}},
		{"watches_by_path wchp", false, false,
			func(m *monitor, ctx context.Context, _ map[string][]string) (fields, error) {
				list, err := m.watched(ctx, false)
				ids := map[string][]int64{}
				for _, i := range list {
					if at := ids[i.Path]; !slices.Contains(at, int64(i.Session)) {
						ids[i.Path] = append(at, int64(i.Session))
					}
				}
				return fields{"path_to_session_ids": ids}, err
			}},
		{"zabstate", true, false, (*monitor).reportState},
	}
}

func (c command) name() string {
	name, _, _ := strings.Cut(c.names, " ")
	return name
}

// findCommand returns the command that has the given name or alias.
func findCommand(name string) (command, bool) {
	for _, c := range commands() {
		if slices.Contains(strings.Fields(c.names), name) {
			return c, true
		}
	}
	return command{}, false
}

// run executes the command c and returns its response. A command with side
// effects is rejected unless change is true.
func (m *monitor) run(ctx context.Context, c command, args map[string][]string, change bool) fields {
	switch {
	case !c.always && m.mode() == servingNothing:
		return commandResult(c.name(), fields{}, notServing)
	case c.changes && !change:
		return commandResult(c.name(), fields{}, c.name()+" changes something: ask for it by POST")
	}
	ctx, cancel := context.WithTimeout(ctx, wordTime)
	defer cancel()
	answer, err := c.answer(m, ctx, args)
	if err != nil {
		return commandResult(c.name(), answer, err.Error())
	}
	return commandResult(c.name(), answer, "")
}

// commandResult completes a response by adding the fields "command" and
// "error", which every response has.
func commandResult(name string, answer fields, failure string) fields {
	answer["command"], answer["error"] = name, nil
	if failure != "" {
		answer["error"] = failure
	}
	return answer
}

// first returns the first string of list, or "".
func first(list []string) string { return strings.Join(list[:min(len(list), 1)], "") }

func decimal(id zk.SessionID) string { return strconv.FormatInt(int64(id), 10) }

// pairs parses lines of the form KEY=VALUE into a map, passing each key through
// rename. Values that are integers are stored as int64, and all others as
// strings.
func pairs(text string, rename func(string) string) fields {
	all := fields{}
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		if !ok {
			continue
		}
		all[rename(key)] = value
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			all[rename(key)] = n
		}
	}
	return all
}

// reportConfiguration returns the same settings as the four-letter word conf,
// but converts their keys to snake case, so that clientPort becomes
// client_port.
func (m *monitor) reportConfiguration(ctx context.Context, _ map[string][]string) (fields, error) {
	text, _, _ := strings.Cut(m.configuration(ctx), "membership:")
	return pairs(text, func(key string) string {
		var b strings.Builder
		for _, r := range key {
			if r >= 'A' && r <= 'Z' {
				b.WriteByte('_')
				r += 'a' - 'A'
			}
			b.WriteRune(r)
		}
		return b.String()
	}), nil
}

// reportClients returns the server's connections in two lists, one for plain
// connections and one for TLS connections. If detailed is true, it adds the
// session and the latencies of each connection.
func (m *monitor) reportClients(detailed bool) fields {
	plain, secure := []fields{}, []fields{}
	for _, t := range m.conns() {
		f := fields{
			"remote_socket_address": t.addr, "interest_ops": t.interest, "outstanding_requests": t.queued,
			"packets_received": t.recv, "packets_sent": t.send,
		}
		if detailed && t.session != 0 {
			for key, value := range (fields{
				"session_id":         int64(t.session),
				"last_operation":     t.op,
				"established":        t.began.UTC().Format(time.RFC3339),
				"session_timeout":    t.timeout.Milliseconds(),
				"last_cxid":          t.xid,
				"last_zxid":          int64(t.zxid),
				"last_response_time": m.sinceStart(t.answered).Milliseconds(),
				"last_latency":       t.took.Milliseconds(),
				"min_latency":        t.latency.min.Milliseconds(),
				"avg_latency":        t.latency.avg().Milliseconds(),
				"max_latency":        t.latency.max.Milliseconds(),
			}) {
				f[key] = value
			}
		}
		if t.secure {
			secure = append(secure, f)
		} else {
			plain = append(plain, f)
		}
	}
	return fields{"connections": plain, "secure_connections": secure}
}

// reportDump returns the ephemeral znodes of each session. On the leader, it
// also returns the times at which the sessions expire.
func (m *monitor) reportDump(ctx context.Context, _ map[string][]string) (fields, error) {
	sessions, err := m.member.Sessions(ctx)
	expiry, owned := map[string][]int64{}, map[string][]string{}
	for _, i := range sessions {
		// Report the latest time at which the session could expire without
		// another heartbeat, which is one full timeout from now.
		if m.member.Role() == zk.RoleLeader {
			at := strconv.FormatInt(time.Now().Add(i.Timeout).UnixMilli(), 10)
			expiry[at] = append(expiry[at], int64(i.ID))
		}
		if i.Ephemerals == 0 {
			continue
		}
		paths, _ := m.member.Ephemerals(ctx, i.ID)
		// The caller is not authenticated, so omit the paths that an ACL hides
		// (WP-67).
		owned[decimal(i.ID)] = slices.DeleteFunc(paths, func(p string) bool { return !m.member.Listed(p) })
	}
	return fields{"expiry_time_to_session_ids": expiry, "session_id_to_ephemeral_paths": owned}, err
}

// reportStats returns the counters of the server and of its member.
func (m *monitor) reportStats(ctx context.Context) fields {
	st, ms, mode := m.stats(), m.member.Stats(), m.serverState(ctx)
	sizes := m.counters.responseSizes()
	response := fields{"last_buffer_size": sizes.last, "min_buffer_size": sizes.min, "max_buffer_size": sizes.max}
	all := fields{
		"version": m.version, "read_only": m.mode() == servingReadOnly, "client_response": response,
		"server_stats": fields{
			"packets_sent":                 st.Sent,
			"packets_received":             st.Received,
			"fsync_threshold_exceed_count": 0,
			"client_response_stats":        response,
			"data_dir_size":                ms.DataBytes,
			"log_dir_size":                 ms.LogBytes,
			"provider_null":                false,
			"server_state":                 mode,
			"last_processed_zxid":          int64(ms.Applied),
			"outstanding_requests":         st.Outstanding,
			"avg_latency":                  millis(st.AvgLatency),
			"max_latency":                  st.MaxLatency.Milliseconds(),
			"min_latency":                  st.MinLatency.Milliseconds(),
			"num_alive_client_connections": st.Connections,
			"uptime":                       st.Uptime.Milliseconds(),
			"auth_failed_count":            st.AuthFailed,
			"non_mtlsremote_conn_count":    0,
			"non_mtlslocal_conn_count":     0,
		},
	}
	if ms.CaughtUp {
		all["node_count"] = ms.Znodes + 1 // Add 1, because ZooKeeper counts the root twice (DM-16).
	}
	if mode == "leader" {
		last, lowest, highest := proposalSizes(&ms)
		all["proposal_stats"] = fields{"last_buffer_size": last, "min_buffer_size": lowest, "max_buffer_size": highest}
	}
	return all
}

// reportObservers returns the observers that are in sync with the leader. The
// list is empty unless this member is the leader.
func (m *monitor) reportObservers(ctx context.Context, _ map[string][]string) (fields, error) {
	list := []fields{}
	if m.member.Role() == zk.RoleLeader {
		members, err := m.member.Members(ctx)
		if err != nil {
			return fields{}, err
		}
		for _, i := range members {
			if !i.Voter && !i.LastSeen.IsZero() && !i.Behind {
				list = append(list, fields{"id": i.ID, "remote_socket_address": i.Addr, "last_zxid": int64(i.Applied)})
			}
		}
	}
	return fields{"synced_observers": len(list), "observers": list}, nil
}

// reportVoters returns the voters that are listed in the znode
// /zookeeper/config (DM-15).
func (m *monitor) reportVoters(ctx context.Context, _ map[string][]string) (fields, error) {
	view := fields{}
	for line := range strings.Lines(configText(ctx, m.member)) {
		id, server, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "server."), "=")
		server, clients, _ := strings.Cut(server, ";")
		addr, isVoter := strings.CutSuffix(server, ":participant")
		if !ok || !isVoter {
			continue
		}
		if i := strings.LastIndexByte(addr, ':'); i > 0 { // The text is host:port:port, so drop the second port.
			addr = addr[:i]
		}
		view[id] = fields{
			"server_addresses": []string{addr}, "election_addresses": []string{addr}, "client_address": clients,
			"learner_type": "PARTICIPANT",
		}
	}
	return fields{"current_config": view}, nil
}

// reportState answers the zabstate command. It describes the member's Raft
// state in the terms of Zab, which is ZooKeeper's consensus protocol.
func (m *monitor) reportState(ctx context.Context, _ map[string][]string) (fields, error) {
	info, mode, z := m.member.RoleInfo(), m.serverState(ctx), m.member.Applied()
	state := "broadcast"
	switch {
	case mode == "standalone":
		state = ""
	case info.Leader == "":
		state = "election"
	}
	return fields{
		"voting":           state != "" && info.Role != zk.RoleNonVoter,
		"zabstate":         state,
		"myid":             m.member.ID(),
		"is_leader":        info.Role == zk.RoleLeader,
		"quorum_address":   m.member.Addr(),
		"election_address": m.member.Addr(),
		"client_address":   "",
		"last_zxid":        z.String(),
		"zab_epoch":        info.Term,
		"zab_counter":      int64(z),
	}, nil
}
