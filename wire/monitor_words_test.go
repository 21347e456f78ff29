// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// The reply to each word has ZooKeeper's format (WP-60, WP-65, WP-66, WP-84,
// WP-86, WP-88, DM-16, WT-39, OP-20).
func TestWordsHaveZooKeepersFormat(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m, Words: []string{"*"}}
	addr := serve(t, s)
	c := open(t, addr)
	c.want(0, zkproto.OpCreate, createBody("/e", "1234", 1))
	c.want(0, zkproto.OpExists, pathWatch("/e", true))
	c.want(0, zkproto.OpGetChildren, pathWatch("/e", true))
	c.want(0, zkproto.OpAddWatch, pathVersion("/e", 1))
	c.want(0, zkproto.OpSetData, setBody("/", "", -1))
	id := zk.SessionID(c.session).String()
	gone := func() {
		t.Helper()
		eventually(t, "earlier connections are closed", func() bool { return s.Stats().Connections == 1 })
	}
	const number = `\d+`
	version := regexp.QuoteMeta(DefaultVersion)
	summary := `Latency min/avg/max: \d+/\d+\.\d{1,4}/\d+\nReceived: \d+\nSent: \d+\nConnections: 2\nOutstanding: ` +
		`0\nZxid: 0x[0-9a-f]+\nMode: standalone\nNode count: 6\n`
	client := ` /127\.0\.0\.1:\d+\[1\]\(queued=0,recved=\d+,sent=\d+`
	for _, tc := range [][2]string{
		{"ruok", `imok`},
		{"isro", `rw`},
		{"srvr", `Zookeeper version: ` + version + `\n` + summary},
		{"stat", `Zookeeper version: ` + version + `\nClients:\n(` + client + `\)\n){2}\n` + summary},
		{"cons", `(` + client + `,sid=` + id +
			`,lop=SETD,est=\d{13},to=10000,lcxid=0x5,lzxid=0x[0-9a-f]+,lresp=\d+,llat=\d+,minlat=\d+,avglat=\d+,` +
			`maxlat=\d+\)\n|` + client + `\)\n){2}\n`},
		{"conf",
			`clientPort=\d+\nsecureClientPort=-1\ndataDir=\ndataDirSize=\d+\ndataLogDir=\ndataLogSize=\d+\n` +
				`tickTime=2000\nmaxClientCnxns=60\nminSessionTimeout=1000\nmaxSessionTimeout=120000\n` +
				`clientPortListenBacklog=-1\nserverId=.*\n`},
		{"envi", `Environment:\nzookeeper\.version=3\.\d+\.\d+.*\nhost\.name=.*\n(\S+=.*\n)+`},
		{"dirs", `datadir_size: \d+\nlogdir_size: \d+\n`},
		{"dump", `SessionTracker dump:\nSession Sets \(1\)/\(1\):\n1 expire at .*:\n\t` + id +
			`\nephemeral nodes dump:\nSessions with Ephemerals \(1\):\n` + id +
			`:\n\t/e\nConnections dump:\nConnections Sets \(\d\)/\(2\):\n(\d expire at .*:\n(\tip: /127\.0\.0\.1:\d+ ` +
			`sessionId: 0x[0-9a-f]+\n)+)+`},
		{"wchs", `1 connections watching 1 paths\nTotal watches:1\n`},
		{"wchc", id + `\n\t/e\n\n`},
		{"wchp", `/e\n\t` + id + `\n\n`},
		{"mntr", `(zk_[a-z0-9_]+\t.+\n)+`},
		{"hash", `([0-9a-f]+: \d+\n)*`},
		{"gtmk", `306`},
		{"crst", `Connection stats reset\.\n`},
		{"srst", `Server stats reset\.\n`},
	} {
		w, want := tc[0], regexp.MustCompile(`^`+tc[1]+`$`)
		for _, tail := range []string{"", "\n", "\r\nand more"} { // WP-60
			gone()
			if got := dial(t, addr).word(w + tail); !want.MatchString(got) {
				t.Errorf("%s: got %q, want a match of %v", w, got, want)
			}
		}
	}
	if got := dial(t, addr).word("stmk\x00\x00\x00\x00\x00\x00\x01\x00"); got != "256" {
		t.Errorf("stmk: %q, want %q", got, "256")
	}
	if got := dial(t, addr).word("gtmk"); got != "256" {
		t.Errorf("gtmk: %q, want %q", got, "256")
	}
	gone()
	got := dial(t, addr).word("mntr")
	for key, want := range map[string]string{
		"version": version, "server_state": "standalone", "znode_count": "6", "ephemerals_count": "1",
		"watch_count": "3", "global_sessions": "1",
		"local_sessions": "0", "num_alive_connections": "2", "outstanding_requests": "0",
		"approximate_data_size": number, "uptime": number, "quorum_size": "1",
		"avg_latency": `\d+\.\d+`, "min_latency": number, "max_latency": number, "packets_received": number,
		"packets_sent": number, "auth_failed_count": "0",
		"max_client_response_size": `-?\d+`, "connection_rejected": "0",
	} {
		if !regexp.MustCompile(`(?m)^zk_` + key + `\t` + want + `$`).MatchString(got) {
			t.Errorf("mntr has no %s that is %s:\n%s", key, want, got)
		}
	}
	for range 1200 { // digests are few
		c.want(0, zkproto.OpSetData, setBody("/", "", -1))
	}
	if got := dial(t, addr).word("hash"); !regexp.MustCompile(`^([0-9a-f]+: \d+\n)+$`).MatchString(got) {
		t.Errorf("hash: %q, want lines of a zxid and a digest", got)
	}
	if n, err := m.Sessions(t.Context()); err != nil || len(n) != 1 { // WP-86
		t.Errorf("%d sessions, %v; want 1", len(n), err)
	}
	// WP-60: after the handshake a word is a length.
	c.write([]byte("ruok"))
	c.wantClosed()
}

// crst resets the packets and latencies of cons, and srst those of srvr.
// Neither resets another counter (OP-22).
func TestResetWordsClearTheirOwnStats(t *testing.T) {
	s := &Server{Member: member(t, zk.Config{}), Words: []string{"*"}, Limits: Limits{PerAddress: 2}}
	addr := serve(t, s)
	c := open(t, addr)
	id := zk.SessionID(c.session).String()
	alone := func() {
		t.Helper()
		eventually(t, "the other connections are closed", func() bool { return s.Stats().Connections == 1 })
	}
	ask := func(w string) string {
		t.Helper()
		alone()
		return dial(t, addr).word(w)
	}
	cons := func(want string) {
		t.Helper()
		text := ask("cons")
		if !regexp.MustCompile(`(?m)\(queued=0,` + strings.Replace(want, ",lop=", ",sid="+id+",lop=", 1) +
			`\)$`).MatchString(text) {
			t.Errorf("cons has no %s:\n%s", want, text)
		}
	}
	cons(`recved=1,sent=1,lop=SESS,est=\d{13},to=10000,lcxid=0x0,lzxid=0x[1-9a-f][0-9a-f]*,lresp=\d+,llat=\d+,` +
		`minlat=\d+,avglat=\d+,maxlat=\d+`)

	alone()
	second, third := dial(t, addr), dial(t, addr)
	third.wantClosed()
	must(t, second.nc.Close())
	alone()
	stranger := open(t, addr)
	stranger.want(zk.ErrAuthFailed, zkproto.OpAuth,
		zkproto.AppendBuffer(zkproto.AppendString(zkproto.AppendInt(nil, 0), "nobody"), nil))
	stranger.wantClosed()
	alone()
	c.want(0, zkproto.OpCreate, createBody("/x", strings.Repeat("x", 5000), 0))
	c.want(0, zkproto.OpGetData, pathWatch("/x", false))
	cons(`recved=3,sent=3,lop=GETD,est=\d{13},to=10000,lcxid=0x2,.*`)

	alone()
	before, was := readMntr(t, dial(t, addr)), s.Stats()
	if was.Received < 4 || was.Sent < 4 || was.MaxLatency == 0 || before.number("max_client_response_size") < 5000 {
		t.Errorf("got %+v, %v, want at least 4 frames each way, a latency, and a response of 5000 bytes", was, before)
	}
	if got := ask("srst"); got != "Server stats reset.\n" {
		t.Errorf("srst: %q, want %q", got, "Server stats reset.\n")
	}
	if text := ask("srvr"); !strings.Contains(text, "Latency min/avg/max: 0/0.0/0\nReceived: 0\nSent: 0\n") {
		t.Errorf("after srst:\n%s\nwant the latencies and packet counts at 0", text)
	}
	alone()
	after := readMntr(t, dial(t, addr))
	for key, want := range map[string]float64{
		"packets_received": 0, "packets_sent": 0, "max_latency": 0, "min_latency": 0, "avg_latency": 0,
		"last_client_response_size": -1, "min_client_response_size": -1, "max_client_response_size": -1,
	} {
		if got := after.number(key); got != want {
			t.Errorf("after srst %s is %v, want %v", key, got, want)
		}
	}
	for _, key := range strings.Fields(`
		auth_failed_count connection_rejected connection_request_count connection_drop_count bytes_received_count
		response_bytes op_count_create op_count_get_data op_count_auth op_count_total cnt_readlatency
		sum_updatelatency cnt_updatelatency proposal_count cnt_fsynctime cnt_x_read_per_namespace`) {
		if got := after.number(key); got < before.number(key) || got <= 0 && key != "sum_updatelatency" {
			t.Errorf("srst took %s from %s to %s, want it kept", key, before[key], after[key])
		}
	}
	cons(`recved=3,sent=3,lop=GETD,.*`)
	c.want(0, zkproto.OpGetData, pathWatch("/x", false))
	if st := s.Stats(); st.Received != 1 || st.Sent != 1 || st.MinLatency == 0 || st.MinLatency != st.MaxLatency ||
		st.AvgLatency != st.MaxLatency || st.Reads.Count != was.Reads.Count+1 || st.RuleBreakers != was.RuleBreakers ||
		was.RuleBreakers == 0 {
		t.Errorf("after srst and a request: %+v; want one packet each way, one latency, one more read, and RuleBreakers kept", st)
	}

	if got := ask("crst"); got != "Connection stats reset.\n" {
		t.Errorf("crst: %q, want %q", got, "Connection stats reset.\n")
	}
	cons(`recved=0,sent=0,lop=NA,est=\d{13},to=10000,lzxid=0xffffffffffffffff,lresp=0,llat=0,minlat=0,` +
		`avglat=0,maxlat=0`)
	c.want(0, zkproto.OpSetData, setBody("/x", "", -1))
	cons(`recved=1,sent=1,lop=SETD,est=\d{13},to=10000,lcxid=0x4,lzxid=0x[1-9a-f][0-9a-f]*,lresp=\d+,.*`)
	if st := s.Stats(); st.Received != 2 || st.Sent != 2 {
		t.Errorf("after crst: %+v, want 2 received and 2 sent", st)
	}
}

// Words that are not in Server.Words are refused (WP-61, WP-64).
func TestUnlistedWordsAreRefused(t *testing.T) {
	m := member(t, zk.Config{})
	for _, tc := range []struct {
		s    *Server
		want map[string]bool
	}{
		{&Server{}, map[string]bool{"srvr": true}},
		{&Server{ReadOnly: true}, map[string]bool{"srvr": true, "isro": true}},
		{&Server{Words: []string{"ruok", " mntr"}}, map[string]bool{"ruok": true, "mntr": true}},
		{&Server{Words: []string{}}, map[string]bool{}},
	} {
		s := &Server{
			Member: m, Words: tc.s.Words, ReadOnly: tc.s.ReadOnly, Limits: Limits{PerAddress: -1},
			Version: "3.8.4-test",
		}
		addr := serve(t, s)
		for w := range words {
			if w == "stmk" {
				continue
			}
			got := dial(t, addr).word(w)
			if refused := got == w+" is not executed because it is not in the whitelist.\n"; refused == tc.want[w] {
				t.Errorf("%v: %s: got %q, want an answer: %v", tc.s.Words, w, got, tc.want[w])
			}
			if w == "srvr" && tc.want[w] && !strings.HasPrefix(got, "Zookeeper version: 3.8.4-test\n") {
				t.Errorf("srvr: %q, want it to begin with version 3.8.4-test", got)
			}
		}
		if n := s.Stats().RuleBreakers; n != 0 { // a refused word is no violation
			t.Errorf("%d protocol violations, want 0", n)
		}
	}
}

// In an ensemble the words report the leader, the members and their client
// addresses (WP-87, OP-20, DM-15).
func TestWordsReportRolesAndMembers(t *testing.T) {
	bubble(t, 3, zktest.Config{NonVoters: 1}, func(s *Server) {
		s.Words = []string{"*"}
	}, func(t *testing.T, e *ensemble) {
		l := e.leader()
		modes := map[string]int{}
		for i := range 3 {
			must(t, e.Member(i).SetClientAddr(e.ctx, fmt.Sprintf("10.0.0.%d:2181", i)))
		}
		for i := range 3 {
			text := e.dial(i).word("srvr")
			mode := regexp.MustCompile(`(?m)^Mode: (.*)$`).FindStringSubmatch(text)[1]
			modes[mode]++
			if (i == l) != (mode == "leader") || (i == l) != strings.Contains(text, "Proposal sizes last/min/max: ") {
				t.Errorf("member %d: %q, want the mode leader and proposal sizes on member %d alone", i, text, l)
			}
		}
		if fmt.Sprint(modes) != "map[follower:1 leader:1 observer:1]" {
			t.Errorf("got %v, want one follower, one leader and one observer", modes)
		}
		text := e.dial(l).word("mntr")
		for _, want := range []string{
			"zk_quorum_size\t2\n", "zk_learners\t2\n", "zk_synced_followers\t1\n", "zk_synced_observers\t1\n",
			"zk_server_state\tleader\n", "zk_peer_state\tleading - broadcast\n",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("mntr has no %q:\n%s", want, text)
			}
		}
		must(t, e.Member(2).WaitZxid(e.ctx, e.Member(l).Applied()))
		text = e.dial(2).word("conf")
		for i := range 3 {
			if want := fmt.Sprintf(";10.0.0.%d:2181\n", i); !strings.Contains(text, want) {
				t.Errorf("conf has no %q:\n%s", want, text)
			}
		}
		if !strings.Contains(text, "\npeerType=1\nmembership: \nserver.") || strings.HasSuffix(text, "\n") {
			t.Errorf("conf: %q; want peerType=1 and the membership, without a final newline", text)
		}
		c := e.open(2)
		if text := e.dial(2).word("dump"); !strings.HasPrefix(text, "SessionTracker dump:\nGlobal Sessions(1):\n"+
			zk.SessionID(c.session).String()+"\t10000ms\nephemeral nodes dump:\n") {
			t.Errorf("dump: %q; want the one session, with 10000ms, and then the ephemerals", text)
		}
	})
}

func TestDoublesPrintAsInJava(t *testing.T) {
	for v, want := range map[float64]string{0: "0.0", 1: "1.0", 4.17264: "4.1726", 0.5: "0.5", 120.00001: "120.0"} {
		if got := double(v); got != want {
			t.Errorf("%v is printed %s, want %v", v, got, want)
		}
	}
}

// No word shows a name that an ACL hides, or a quota that not everybody may
// read (WP-67).
func TestWordsHideUnreadablePaths(t *testing.T) {
	m := member(t, zk.Config{})
	s, err := m.NewSession(t.Context(), zk.SessionConfig{
		Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:right")}},
	})
	must(t, err)
	for _, op := range []zk.Op{
		zk.OpCreate("/public", nil, zk.Persistent),
		zk.OpCreate("/hers", nil, zk.Persistent).WithACL(zk.CreatorACL()...),
		zk.OpCreate("/public/seen", nil, zk.Ephemeral),
		zk.OpCreate("/hers/hidden", nil, zk.Ephemeral),
		zk.OpCreate("/zookeeper/quota/public/zookeeper_stats", nil, zk.Parents),
		zk.OpCreate("/zookeeper/quota/hers/zookeeper_stats", nil, zk.Parents).WithACL(zk.CreatorACL()...),
	} {
		_, err := s.Do(t.Context(), op)
		must(t, err)
	}
	for _, path := range []string{"/public/seen", "/hers/hidden", "/hers/not/hidden"} {
		_, _, _, err := s.ExistsW(t.Context(), path)
		must(t, err)
	}
	addr := serve(t, &Server{Member: m, Words: []string{"*"}})
	c := open(t, addr)
	c.want(0, zkproto.OpExists, pathWatch("/public", false))
	c.want(0, zkproto.OpAuth, authBodyOf("digest", "alice:right"))
	c.want(0, zkproto.OpExists, pathWatch("/hers", false))
	tells := map[string]string{"dump": "/public/seen\n", "wchc": "/public/seen\n", "wchp": "/public/seen\n",
		"wchs": "watching 3 paths",
		"mntr": "zk_cnt_hers_read_per_namespace"} // everybody can list the root
	for w := range words {
		if w == "stmk" {
			continue // it needs 12 bytes, and returns only a number
		}
		if got := dial(t, addr).word(w); !strings.Contains(got, tells[w]) || strings.Contains(got, "hidden") ||
			strings.Contains(got, "hers_quota_bytes") {
			t.Errorf("%s: got %s, want %q and no hidden name", w, got, tells[w])
		}
	}
	_, err = s.SetACL(t.Context(), "/", zk.CreatorACL(), zk.AnyVersion)
	must(t, err)
	for w := range words {
		if w == "stmk" {
			continue
		}
		if got := dial(t, addr).word(w); strings.Contains(got, "public") || strings.Contains(got, "hers") {
			t.Errorf("%s, while the root is unreadable: %s; want neither \"public\" nor \"hers\" in it", w, got)
		}
	}
}
