// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// Commands report what the four-letter words do, as fields. They change
// something only if the caller allows it (OP-3 to OP-5).
func TestCommandsReportServerState(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m}
	c := open(t, serve(t, s))
	c.want(0, zkproto.OpCreate, createBody("/e", "data", 1))
	c.want(0, zkproto.OpGetData, pathWatch("/e", true))
	id := int64(c.session)
	ask := func(name string) fields { return s.Command(t.Context(), name, nil, false) }

	clients := ask("cons")["connections"].([]fields)
	if len(clients) != 1 || clients[0]["session_id"] != id || clients[0]["last_operation"] != "GETD" ||
		clients[0]["packets_received"] != int64(3) {
		t.Errorf("connections: %v; want one, of session %d, with 3 packets and GETD last", clients, id)
	}
	watched := ask("watches")["session_id_to_watched_paths"].(map[string][]string)
	if !slices.Equal(watched[decimal(zk.SessionID(id))], []string{"/e"}) {
		t.Errorf("watches: %v, want /e for session %d", watched, id)
	}
	if got := ask("wchp")["path_to_session_ids"].(map[string][]int64); !slices.Equal(got["/e"], []int64{id}) {
		t.Errorf("watches by path: %v, want session %d for /e", got, id)
	}
	owned := ask("dump")["session_id_to_ephemeral_paths"].(map[string][]string)
	if !slices.Equal(owned[decimal(zk.SessionID(id))], []string{"/e"}) {
		t.Errorf("dump: %v, want /e for session %d", owned, id)
	}
	if got := ask("conf"); got["command"] != "configuration" || got["max_client_cnxns"] != int64(60) ||
		got["client_port"].(int64) <= 0 {
		t.Errorf("configuration: %v; want the command's name, max_client_cnxns 60 and a client_port", got)
	}
	if got := ask("srvr"); got["node_count"] != m.Stats().Znodes+1 ||
		got["server_stats"].(fields)["server_state"] != "standalone" {
		t.Errorf("server_stats: %v, want a standalone server with %d znodes", got, m.Stats().Znodes+1)
	}
	if got := ask("srst"); got["error"] == nil || s.Stats().Received != 3 {
		t.Errorf("srst ran without permission to change: %v", got)
	}
	if got := s.Command(t.Context(), "srst", nil, true); got["error"] != nil || s.Stats().Received != 0 {
		t.Errorf("stat_reset: %v; want no error, and the count of received packets reset", got)
	}
	if got := s.Command(t.Context(), "stmk", map[string][]string{"traceMask": {"7"}},
		true); got["tracemask"] != int64(7) || s.monitor.traceMask.Load() != 7 {
		t.Errorf("set_trace_mask: %v, want the mask 7", got)
	}
	if got := ask("leader"); got["error"] != "server is not initialized" {
		t.Errorf("leader of a single member: %v, want the error \"server is not initialized\"", got)
	}
	if got := (&Server{}).Command(t.Context(), "ruok", nil, false); got["error"] != errNoMember.Error() {
		t.Errorf("without a member: %v, want the error %q", got, errNoMember.Error())
	}
	for key := range (&Server{}).Figures(t.Context()) {
		t.Errorf("got the metric %s without a member", key)
	}
}

// In an ensemble, commands report the leader, the voters and the observers.
func TestCommandsReportRoles(t *testing.T) {
	bubble(t, 3, zktest.Config{NonVoters: 1}, func(*Server) {}, func(t *testing.T, e *ensemble) {
		l := e.leader()
		s := e.servers[l]
		if got := s.Command(e.ctx, "lead", nil, false); got["is_leader"] != true || got["leader_id"] != zktest.Name(l) {
			t.Errorf("leader: %v; want is_leader, with the id %s", got, zktest.Name(l))
		}
		if got := s.Command(e.ctx, "obsr", nil, false); got["synced_observers"] != 1 {
			t.Errorf("observers: %v, want one synced observer", got)
		}
		if got := s.Command(e.ctx, "voting_view", nil, false)["current_config"].(fields); len(got) != 2 ||
			got[zktest.Name(l)] == nil {
			t.Errorf("voting_view: %v; want two voters, with %s among them", got, zktest.Name(l))
		}
		if got := s.Command(e.ctx, "zabstate", nil, false); got["voting"] != true || got["zabstate"] != "broadcast" {
			t.Errorf("zabstate: %v; want voting, in broadcast", got)
		}
	})
}

// The command cons lists TLS connections separately, also on a shared port.
func TestConsSeparatesTLSConnections(t *testing.T) {
	ca := newTestCA(t)
	s := &Server{Member: member(t, zk.Config{}), TLS: ca.serverConfig(), OnePort: true}
	addr := serve(t, s)
	plain := open(t, addr)
	secure, err := ca.dial(t, addr)
	must(t, err)
	if !secure.connect(zkproto.ConnectRequest{Timeout: 10_000}) {
		t.Fatal("the connect request got no session, want one")
	}
	got := s.Command(t.Context(), "cons", nil, false)
	for key, c := range map[string]*rawClient{"connections": plain, "secure_connections": secure} {
		if list := got[key].([]fields); len(list) != 1 || list[0]["session_id"] != c.session {
			t.Errorf("%s: %v, want only session %d", key, list, c.session)
		}
	}
}
