// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/certs"
	"github.com/zk/zk/cmd/zkctl/internal/certs/certstest"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
)

// Invalid flags are refused before anything is opened.
func TestServeRefusesBadFlags(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	here := filepath.Join(dir, "never")
	cert, key := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	must(t, os.WriteFile(cert, []byte("nonsense"), 0o600))
	must(t, os.WriteFile(key, []byte("nonsense"), 0o600))
	three := "--member a=127.0.0.1:7001 --member b=127.0.0.1:7002 --member c=127.0.0.1:7003 "
	for args, want := range map[string]string{
		"--nonsense":                           "unknown flag",
		"extra":                                "usage: zkctl serve",
		"--client-addr nonsense":               "--client-addr",
		"--client-addr x:99999":                "no port between",
		"--peer-addr nonsense":                 "--peer-addr",
		"--tick 0s":                            "--tick",
		"--heartbeat 100ms":                    "at least 500ms",
		"--heartbeat 3s --election-timeout 2s": "--election-timeout 2s: it must be at least 3s",
		"--disk-timeout 0s":                    "--disk-timeout",
		"--tick nonsense":                      "tick",
		"--min-session-timeout -1s":            "--min-session-timeout",
		"--min-session-timeout 9s --max-session-timeout 3s": "longer than",
		"--container-check-interval 0s":                     "--container-check-interval",
		"--max-connections-per-address -1":                  "--max-connections-per-address",
		"--words stat,toolong":                              "four letters",
		"--super-digest nonsense":                           "user:base64hash",
		"--super-digest :" + digestOf("super:secret"):       "user:base64hash",
		"--upgrade-local-sessions":                          "needs --local-sessions",
		"--log-level loud":                                  "--log-level",
		"--dev-cluster 0":                                   "from 1 to 7",
		"--voters 0 --id a":                                 "from 1 to 15",
		"--voters 3":                                        "needs --id",
		"--voters 3 --id d --dir x --member a=h:1":          "needs --peer-addr",
		"--discover a":                                      "neither host:port nor",
		"--discover a:1":                                    "needs --peer-addr",
		"--discover a:1 --peer-addr b:1 --join c:1":         "omit --member and --join",
		"--observer":                                        "needs --join or --discover",
		"--dev-cluster 99":                                  "from 1 to 7",
		"--dev-cluster 3 --id a":                            "omit --id",
		"--member a":                                        "id=host:port",
		"--member a=nonsense":                               "host:port",
		"--member a=127.0.0.1:0 --id a":                     "have to know the port",
		"--member a=127.0.0.1:7001 --member a=127.0.0.1:7002 --id a": "duplicate",
		"--member a=127.0.0.1:7001 --member b=127.0.0.1:7001 --id a": "duplicate",
		three + "--dir " + here:                    "needs --id",
		three + "--id d --dir " + here:             "not among",
		three + "--id a":                           "needs --dir",
		"--tls-cert " + cert:                       "must be used together",
		"--tls-ca " + cert:                         "needs --tls-cert",
		"--peer-ca " + cert:                        "needs --tls-cert",
		"--secret-file " + cert:                    "needs --id",
		"--id a --secret-file " + cert:             "shorter than 32",
		"--id a --secret-file " + here:             "no such file",
		"--plain-too":                              "for a port with TLS",
		"--tls-cert " + cert + " --tls-key " + key: "has no PEM certificate",
		"--tls-cert " + filepath.Join(dir, "none") + " --tls-key " + key: "no such file",
		"--id a\x01b": "ID",
	} {
		t.Run(args, func(t *testing.T) {
			r := zkctl(t, "", append([]string{"serve", "--client-addr", "127.0.0.1:0"}, strings.Fields(args)...)...)
			r.want(t, exit.Usage, "")
			if !strings.Contains(r.err, want) {
				t.Errorf("it says %q, without %q", r.err, want)
			}
		})
	}
	if _, err := os.Stat(here); err == nil {
		t.Error("a refused command has made a directory")
	}
}

// The server stops cleanly on SIGTERM, and has its state after a restart.
func TestServeStopsCleanlyAndKeepsState(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p, addr := serve(t, "--id", "a", "--dir", dir, "--client-addr", freeAddrs(t, 1)[0]) // for the restart
	useServers(t, addr)
	zkctl(t, "", "create", "/kept", "x").want(t, 0, "/kept\n")
	w := start(t, "watch", "/")
	w.awaitStderr("watching") // a connected client does not delay it
	if code := p.end(sigterm); code != 0 || p.Stderr() != "" {
		t.Errorf("code %d, want 0 and an empty log:\n%s", code, p.Stderr())
	}
	if l := p.Stdout(); l != "" {
		t.Errorf("it printed %q, want nothing", l)
	}
	w.end(os.Interrupt)
	second := start(t, "serve", "--id", "a", "--dir", dir, "--client-addr", addr)
	if l := second.line(); l != "serving id=a client="+addr {
		t.Errorf("printed %q, want serving id=a client=%s", l, addr)
	}
	zkctl(t, "", "get", "/kept").want(t, 0, "x\n")
	// A directory and an address that are in use.
	if r := zkctl(t, "", "serve", "--id", "a", "--dir", dir, "--client-addr", "127.0.0.1:0"); r.code != exit.Internal || !strings.Contains(r.err, "in use") {
		t.Errorf("code %d, want %d and \"in use\": %s", r.code, exit.Internal, r.err)
	}
	if r := zkctl(t, "", "serve", "--client-addr", addr); r.code != exit.Internal || !strings.Contains(r.err, "in use") {
		t.Errorf("code %d, want %d and \"in use\": %s", r.code, exit.Internal, r.err)
	}
	if code := second.end(os.Interrupt); code != 0 {
		t.Errorf("code %d after an interrupt, want 0", code)
	}
}

// A removed member exits and logs the reason once, whether it was running or
// down at the time.
func TestServeExitsWhenRemoved(t *testing.T) {
	testsize.SkipByDefault(t, "it starts several processes")
	t.Parallel()
	peer := freeAddrs(t, 1)[0]
	_, addr := serve(t, "--id", "a", "--dir", t.TempDir(), "--peer-addr", peer, "--member", "a="+peer, "--reconfig", "--super-digest", "super:"+digestOf("super:secret"))
	useServers(t, addr)
	second := []string{"--id", "b", "--observer", "--dir", t.TempDir(), "--peer-addr", "127.0.0.1:0", "--join", peer, "--log-level", "off"}
	b, _ := serve(t, second...)
	if r := zkctl(t, "", "members", "remove", "b", "--auth", "digest:super:secret"); r.code != 0 {
		t.Fatalf("remove: %+v, want code 0", r)
	}
	b.Wait(t)
	again := start(t, append([]string{"serve", "--client-addr", "127.0.0.1:0"}, second...)...)
	again.Wait(t)
	for _, p := range []*process{b, again} {
		if said := p.Stderr(); p.ExitCode() == 0 || strings.Count(said, "\n") != 1 || strings.Count(said, "removed") != 1 {
			t.Errorf("code %d, want a failure and one line that says \"removed\":\n%s", p.ExitCode(), said)
		}
	}
}

func TestServeFlagsTakeEffect(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	t.Parallel()
	_, addr := serve(t, "--tick", "500ms", "--words", "conf,ruok", "--max-connections-per-address", "3", "--enforce-quota", "--container-check-interval", "100ms",
		"--super-digest", "super:"+digestOf("super:secret"))
	useServers(t, addr)
	conf := word(addr, "conf")
	for _, line := range [...]string{"tickTime=500\n", "minSessionTimeout=1000\n", "maxSessionTimeout=10000\n"} {
		if !strings.Contains(conf, line) {
			t.Errorf("conf has no %q:\n%s", line, conf)
		}
	}
	if got := word(addr, "ruok"); got != "imok" {
		t.Errorf("ruok: %q, want imok", got)
	}
	if got := word(addr, "srvr"); !strings.Contains(got, "whitelist") {
		t.Errorf("srvr: %q, want a refusal that names the whitelist", got)
	}
	zkctl(t, "create -c /box\ncreate /box/x\ndelete /box/x\n").want(t, 0, "/box\n/box/x\n")
	eventually(t, "the container goes", func() bool { return zkctl(t, "", "stat", "/box").code == exit.NoNode })
	zkctl(t, "create /q\ncreate -p /zookeeper/quota/q/zookeeper_limits 'count=-1,bytes=-1=;countHardLimit=1'\ncreate /zookeeper/quota/q/zookeeper_stats\n").want(t, 0, "/q\n/zookeeper/quota/q/zookeeper_limits\n/zookeeper/quota/q/zookeeper_stats\n")
	if r := zkctl(t, "", "create", "/q/x"); r.code == 0 {
		t.Error("a quota is not enforced")
	}
	var conns []net.Conn
	for range 3 {
		nc, err := net.Dial("tcp", addr)
		must(t, err)
		conns = append(conns, nc)
	}
	nc, err := net.Dial("tcp", addr)
	must(t, err)
	nc.SetDeadline(time.Now().Add(waitTimeout))
	if n, err := nc.Read(make([]byte, 1)); n != 0 || err == nil || os.IsTimeout(err) {
		t.Errorf("a fourth connection: %d, %v, want it closed", n, err)
	}
	for _, c := range append(conns, nc) {
		c.Close()
	}
}

// zkctl digest turns a typed or piped password into a value for --super-digest.
func TestDigestWarnsOfSpaceAtTheEnd(t *testing.T) {
	t.Parallel()
	for text, warns := range map[string]bool{"ann:1 ": true, "ann:1\t": true, "ann:1 2": false} {
		r := zkctl(t, text+"\r\n", "digest")
		if r.out != "ann:"+digestOf(text)+"\n" || strings.Contains(r.err, "white space") != warns {
			t.Errorf("%q: got %+v, want the digest of the whole text, and a warning: %v", text, r, warns)
		}
	}
}

func TestDigestWorksAsSuperDigest(t *testing.T) {
	t.Parallel()
	want := "super:" + digestOf("super:secret:1") + "\n"
	zkctl(t, "", "digest", "super:secret:1").want(t, 0, want)
	zkctl(t, "super:secret:1\r\n", "digest").want(t, 0, want)
	zkctl(t, "super:secret:1", "digest").want(t, 0, want)
	for _, text := range []string{"secret", ":secret", ""} {
		zkctl(t, "", "digest", text).want(t, exit.Usage, "")
	}
	_, addr := serve(t, "--super-digest", strings.TrimSpace(want))
	zkctl(t, "", "create", "--server", addr, "/a", "x", "digest:nobody:"+digestOf("x")+":r").want(t, 0, "/a\n")
	zkctl(t, "", "get", "--server", addr, "/a").want(t, exit.Auth, "")
	zkctl(t, "", "get", "--server", addr, "--auth", "digest:super:secret:1", "/a").want(t, 0, "x\n")
}

// A local session needs an upgrade to create ephemerals (SS-22, SS-23).
func TestLocalSessionNeedsUpgradeForEphemerals(t *testing.T) {
	t.Parallel()
	script := "create /a\ncreate -e /a/e\nls /a\n"
	_, addr := serve(t, "--local-sessions")
	useServers(t, addr)
	r := zkctl(t, script)
	if r.code == 0 || r.out != "/a\n" || !strings.Contains(r.err, "ephemeral on a local session") {
		t.Errorf("without an upgrade: %+v, want /a printed, and then a failure for an ephemeral on a local session", r)
	}
	_, addr = serve(t, "--local-sessions", "--upgrade-local-sessions", "--words", "mntr")
	useServers(t, addr)
	zkctl(t, script).want(t, 0, "/a\n/a/e\ne\n")
	if text := word(addr, "mntr"); !strings.Contains(text, "zk_global_sessions\t0\n") || !strings.Contains(text, "zk_local_sessions\t0\n") {
		t.Errorf("mntr:\n%s\nwant no global and no local sessions", text)
	}
}

func TestServeRunsThreeMembersInOneProcess(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	t.Parallel()
	dir := t.TempDir()
	p, addrs := serve(t, "--dev-cluster", "3", "--dir", dir)
	list := strings.Split(addrs, ",")
	if len(list) != 3 {
		t.Fatalf("addresses %q, want 3", addrs)
	}
	zkctl(t, "", "create", "--server", list[0], "/a", "x").want(t, 0, "/a\n")
	for _, addr := range list {
		// Local reads may be behind.
		eventually(t, "every member has the znode", func() bool { return zkctl(t, "", "get", "--server", addr, "/a").code == 0 })
	}
	eventually(t, "one leader and two followers", func() bool {
		modes := map[string]int{}
		for _, addr := range list {
			modes[mode(addr)]++
		}
		return modes["leader"] == 1 && modes["follower"] == 2
	})
	eventually(t, "all ports are in the configuration", func() bool { // WP-87
		config := zkctl(t, "", "get", "--server", list[2], "/zookeeper/config").out
		return !slices.ContainsFunc(list, func(addr string) bool { return !strings.Contains(config, ";"+addr+"\n") })
	})
	if code := p.end(sigterm); code != 0 {
		t.Errorf("code %d, want 0", code)
	}
	_, addrs = serve(t, "--dev-cluster", "3", "--dir", dir) // on other ports
	zkctl(t, "", "get", "--server", addrs, "/a").want(t, 0, "x\n")
	// It needs four-letter words that other servers have to allow.
	if r := zkctl(t, "", "sessions", "--server", addrs); r.code != 0 {
		t.Errorf("sessions: code %d, want 0: %s", r.code, r.err)
	}
}

// mode returns the role that a server reports.
func mode(addr string) string {
	_, rest, _ := strings.Cut(word(addr, "srvr"), "Mode: ")
	mode, _, _ := strings.Cut(rest, "\n")
	return mode
}

// A client's watch survives the kill of the leader of three processes.
func TestWatchSurvivesLeaderKill(t *testing.T) {
	testsize.SkipByDefault(t, "it runs several servers in real time")
	t.Parallel()
	ids := []string{"a", "b", "c"}
	var flags []string
	for i, addr := range freeAddrs(t, 3) {
		flags = append(flags, "--member", ids[i]+"="+addr)
	}
	clients := freeAddrs(t, 3)
	members := map[string]*process{}
	for i, id := range ids {
		members[id] = start(t, append([]string{"serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", clients[i], "--log-level", "error"}, flags...)...)
	}
	for _, id := range ids {
		if l := members[id].line(); field(t, l, "id") != id || field(t, l, "peer") == "" {
			t.Errorf("printed %q, want id=%s and a peer address", l, id)
		}
	}
	useServers(t, strings.Join(clients, ","))
	holder := start(t, "create", "-e", "/mine")
	holder.line()
	w := start(t, "watch", "/")
	w.awaitStderr("watching")
	leader := ""
	eventually(t, "a leader", func() bool {
		for i, addr := range clients {
			if mode(addr) == "leader" {
				leader = ids[i]
			}
		}
		return leader != ""
	})
	must(t, members[leader].Signal(os.Kill))
	r := zkctl(t, "", "create", "/after")
	for r.code == exit.Unreachable { // its outcome is unknown
		r = zkctl(t, "", "create", "/after")
	}
	if r.code != 0 && r.code != exit.NodeExists {
		t.Fatalf("code %d, want 0 or %d: %s", r.code, exit.NodeExists, r.err)
	}
	zkctl(t, "", "ls", "/").want(t, 0, "after\nmine\nzookeeper\n") // the session has moved, or was on another member
	zkctl(t, "", "create", "/end").want(t, 0, "/end\n")
	for l := w.line(); !strings.HasPrefix(l, "created /end"); l = w.line() {
	}
	for _, id := range ids {
		if id != leader {
			if code := members[id].end(sigterm); code != 0 {
				t.Errorf("%s ended with %d, want 0", id, code)
			}
		}
	}
}

// Members without IDs that only share a list of names to resolve form one
// ensemble.
func TestServeBootstrapsByDiscovery(t *testing.T) {
	t.Parallel()
	peers := freeAddrs(t, 4)
	flags := []string{"--discover", strings.Join(peers[:3], " "), "--peer-addr"}
	var members []*process
	for _, peer := range peers[:3] {
		members = append(members, start(t, append([]string{"serve", "--client-addr", "127.0.0.1:0"}, append(slices.Clone(flags), peer)...)...))
	}
	_, last := serve(t, append(flags, peers[3], "--observer")...)
	useServers(t, last)
	zkctl(t, "", "create", "/there", "x").want(t, 0, "/there\n")
	for _, p := range members {
		useServers(t, field(t, p.line(), "client"))
		zkctl(t, "", "sync", "/").want(t, 0, "")
		zkctl(t, "", "get", "/there").want(t, 0, "x\n")
	}
}

// A member that waits for the others says so at once.
func TestServeSaysWhatItWaitsFor(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	t.Parallel()
	addrs := freeAddrs(t, 6)
	for i, row := range []struct {
		flags []string
		want  string
	}{
		{[]string{"--id", "a", "--member", "a=" + addrs[2], "--member", "b=" + addrs[4], "--member", "c=" + addrs[5]}, "waiting to bootstrap"},
		{[]string{"--id", "d", "--peer-addr", addrs[3], "--join", addrs[4]}, addrs[4]},
	} {
		flags := []string{"serve", "--client-addr", "127.0.0.1:0", "--admin-addr", addrs[i], "--dir", t.TempDir(), "--heartbeat", "2s", "--disk-timeout", "1m"}
		start(t, append(flags, row.flags...)...)
		var got []byte
		for began := time.Now(); !strings.Contains(string(got), row.want); {
			if time.Since(began) > time.Minute {
				t.Fatalf("readyz says %q, want %q", got, row.want)
			}
			r, err := http.Get("http://" + addrs[i] + "/readyz")
			if err != nil { // it does not listen yet
				<-time.After(10 * time.Millisecond)
				continue
			}
			got, err = io.ReadAll(r.Body)
			must(t, errors.Join(err, r.Body.Close()))
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// All instances have the same flags except for their ID. Those beyond --voters
// become observers, including one that is not listed.
func TestServeLimitsVoters(t *testing.T) {
	t.Parallel()
	p, addrs := serve(t, "--dev-cluster", "3", "--voters", "1")
	shape := func(addr string) string {
		roles := map[string]int{}
		var list []configMember
		json.Unmarshal([]byte(zkctl(t, "", "--server", addr, "members", "-o", "json").out), &list)
		for _, s := range list {
			roles[s.Role]++
		}
		return fmt.Sprint(roles["participant"], " and ", roles["observer"])
	}
	eventually(t, "one voter and two observers", func() bool { return shape(addrs) == "1 and 2" })
	p.end(os.Interrupt)

	flags := []string{"--voters", "1", "--member", "a=" + freeAddrs(t, 1)[0]}
	clients := map[string]string{}
	for _, id := range []string{"a", "b"} {
		mine := append([]string{"--id", id, "--dir", filepath.Join(t.TempDir(), id)}, flags...)
		if id == "b" {
			mine = append(mine, "--peer-addr", "127.0.0.1:0")
		}
		_, clients[id] = serve(t, mine...)
	}
	eventually(t, "the second one has joined as an observer", func() bool { return shape(clients["b"]) == "1 and 1" })
	zkctl(t, "", "--server", clients["b"], "create", "/a").want(t, 0, "/a\n")
}

// freeAddrs returns loopback addresses that are currently unused.
func freeAddrs(t *testing.T, n int) (addrs []string) {
	t.Helper()
	for range n {
		addrs = append(addrs, testproc.FreeAddr(t))
	}
	return addrs
}

// An address without a host listens on loopback, and the log says so.
func TestServeDefaultsToLoopback(t *testing.T) {
	t.Parallel()
	p := start(t, "serve", "--client-addr", ":0")
	if line := p.line(); !strings.Contains(line, "client=127.0.0.1:") {
		t.Errorf("it says %q, want a client address on 127.0.0.1", line)
	}
}

// Members can have their own CA. A client's certificate is then valid only on
// the client port.
func TestPeerCAKeepsClientsOffMemberPort(t *testing.T) {
	t.Parallel()
	clients, peers := certstest.NewAuthority(t), certstest.NewAuthority(t)
	cert, key := peers.Issue("a")
	userCert, userKey := clients.Issue("user")
	user, err := tls.LoadX509KeyPair(userCert, userKey)
	must(t, err)
	tr, err := transport.TLS("127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{user}, RootCAs: certs.NewPool([]*x509.Certificate{peers.Cert})})
	must(t, err)
	defer tr.Close()
	for _, flags := range [][]string{{"--tls-ca", clients.File}, nil} {
		p := start(t, append([]string{"serve", "--id", "a", "--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0",
			"--tls-cert", cert, "--tls-key", key, "--peer-ca", peers.File}, flags...)...)
		line := p.line()
		zkctl(t, "", "ls", "--server", field(t, line, "client"), "--ca", peers.File, "--cert", userCert, "--key", userKey, "/").want(t, 0, "zookeeper\n")
		c, err := tr.Dial(t.Context(), field(t, line, "peer"))
		must(t, err)
		if _, err := c.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "unknown certificate authority") {
			t.Errorf("with %q a member says to a client's certificate: %v, want \"unknown certificate authority\"", flags, err)
		}
	}
}

// Two members authenticate each other with only a secret that zkctl has
// generated.
func TestSecretFileAuthenticatesMembers(t *testing.T) {
	t.Parallel()
	r := zkctl(t, "", "secret")
	if again := zkctl(t, "", "secret"); r.code != 0 || len(r.out) < 33 || r.out == again.out {
		t.Fatalf("two secrets: %q, %q, want code 0 and different ones of at least 32 characters", r.out, again.out)
	}
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte(r.out), 0o600))
	addrs := freeAddrs(t, 2)
	var both []*process
	for _, id := range []string{"a", "b"} {
		both = append(both, start(t, "serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", "127.0.0.1:0", "--secret-file", file,
			"--member", "a="+addrs[0], "--member", "b="+addrs[1]))
	}
	zkctl(t, "", "create", "--server", field(t, both[0].line(), "client"), "/x").want(t, 0, "/x\n")
	both[1].line()
	other, err := transport.NewSecret().Config("a")
	must(t, err)
	stranger, err := transport.TLS("127.0.0.1:0", other)
	must(t, err)
	defer stranger.Close()
	if _, err := stranger.Dial(t.Context(), addrs[0]); !errors.As(err, new(x509.UnknownAuthorityError)) {
		t.Errorf("a stranger dials: %v, want an UnknownAuthorityError", err)
	}
}

// The server speaks TLS with only its own certificate, with client
// certificates, and together with plain connections on one port (WP-50, WP-51).
func TestServeSpeaksTLS(t *testing.T) {
	testsize.SkipByDefault(t, "it starts several servers")
	t.Parallel()
	ca := certstest.NewAuthority(t)
	cert, key := ca.Issue("a")
	userCert, userKey := ca.Issue("user")

	_, addr := serve(t, "--tls-cert", cert, "--tls-key", key)
	failsAtOnce := func(want string, args ...string) { // it fails at once
		t.Helper()
		r := zkctl(t, "", append([]string{"ls", "--server", addr, "--timeout", "1h", "/"}, args...)...)
		r.want(t, exit.Unreachable, "")
		if !strings.Contains(r.err, want) {
			t.Errorf("it says %q, without %q", r.err, want)
		}
	}
	zkctl(t, "", "create", "--server", addr, "--ca", ca.File, "/a").want(t, 0, "/a\n")
	failsAtOnce("the server speaks TLS")
	failsAtOnce("zkctl --ca", "--ca", certstest.NewAuthority(t).File)

	_, addr = serve(t, "--tls-cert", cert, "--tls-key", key, "--tls-ca", ca.File)
	failsAtOnce("zkctl --cert and --key", "--ca", ca.File)
	zkctl(t, "", "create", "--server", addr, "--ca", ca.File, "--cert", userCert, "--key", userKey, "/user", "x", "x509:CN=user:r").want(t, 0, "/user\n")
	zkctl(t, "", "get", "--server", addr, "--ca", ca.File, "--cert", userCert, "--key", userKey, "/user").want(t, 0, "x\n")
	zkctl(t, "", "get", "--server", addr, "--ca", ca.File, "--cert", cert, "--key", key, "/user").want(t, exit.Auth, "")

	_, addr = serve(t)
	failsAtOnce("the server does not speak TLS", "--ca", ca.File)

	_, addr = serve(t, "--tls-cert", cert, "--tls-key", key, "--plain-too")
	zkctl(t, "", "create", "--server", addr, "--ca", ca.File, "/a").want(t, 0, "/a\n")
	zkctl(t, "", "ls", "--server", addr, "/").want(t, 0, "a\nzookeeper\n")

	// Members authenticate each other.
	ids := []string{"a", "b"}
	var flags []string
	for i, addr := range freeAddrs(t, 2) {
		flags = append(flags, "--member", ids[i]+"="+addr)
	}
	var both []*process
	for _, id := range ids {
		cert, key := ca.Issue(id)
		both = append(both, start(t, append([]string{"serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", "127.0.0.1:0",
			"--tls-cert", cert, "--tls-key", key, "--tls-ca", ca.File, "--log-level", "error"}, flags...)...))
	}
	for _, p := range both {
		addr := field(t, p.line(), "client")
		zkctl(t, "", "ls", "--server", addr, "--ca", ca.File, "--cert", userCert, "--key", userKey, "/").want(t, 0, "zookeeper\n")
	}
}

// Callers on this host can use the console with the access that the flags
// grant.
func TestServeOpensConsole(t *testing.T) {
	t.Parallel()
	p := start(t, "serve", "--client-addr", "127.0.0.1:0", "--admin-addr", ":0", "--admin-access", "write")
	line := p.line()
	page := field(t, line, "admin")
	ask := func(method, path, body string) (int, string) {
		t.Helper()
		q, err := http.NewRequestWithContext(t.Context(), method, page+path, strings.NewReader(body))
		must(t, err)
		r, err := http.DefaultClient.Do(q)
		must(t, err)
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		must(t, err)
		return r.StatusCode, string(b)
	}
	defer http.DefaultClient.CloseIdleConnections()
	if code, body := ask("GET", "livez", ""); code != 200 || body != "ok\n" {
		t.Errorf("livez: %d, %q, want 200 and ok", code, body)
	}
	if code, body := ask("GET", "", ""); code != 200 || !strings.Contains(body, "<html") {
		t.Errorf("console: %d, %.100q, want 200 and a page of HTML", code, body)
	}
	if code, body := ask("POST", "api/v1/znodes/from-http", "hello"); code != 201 {
		t.Errorf("create: %d, %q, want 201", code, body)
	}
	zkctl(t, "", "--server", field(t, line, "client"), "get", "/from-http").want(t, 0, "hello\n")
	if code, _ := ask("GET", "api/v1/backup", ""); code != 403 {
		t.Errorf("backup: %d, want 403", code)
	}
	if code := p.end(sigterm); code != 0 {
		t.Errorf("code %d, want 0: %s", code, p.Stderr())
	}
	zkctl(t, "", "serve", "--admin-addr", "nonsense").want(t, exit.Usage, "")
	zkctl(t, "", "serve", "--admin-access", "all").want(t, exit.Usage, "")
}

func TestServeWithAdminAccessNoneServesOnlyHealthAndMetrics(t *testing.T) {
	t.Parallel()
	for access, want := range map[string]int{"": 200, " --admin-access none": 403} {
		p := start(t, strings.Fields("serve --client-addr 127.0.0.1:0 --admin-addr :0"+access)...)
		page := field(t, p.line(), "admin")
		for path, want := range map[string]int{"livez": 200, "metrics": 200, "api/v1/znodes/": want} {
			q, err := http.NewRequestWithContext(t.Context(), "GET", page+path, nil)
			must(t, err)
			q.Close = true
			r, err := http.DefaultClient.Do(q)
			must(t, err)
			r.Body.Close()
			if r.StatusCode != want {
				t.Errorf("access %q, %s: got %d, want %d", access, path, r.StatusCode, want)
			}
		}
		p.end(sigterm)
	}
}

// The CA and all certificates of an ensemble and its clients are replaced while
// it serves.
func TestCertificatesRotateWhileServing(t *testing.T) {
	testsize.SkipByDefault(t, "it runs several servers in real time")
	t.Parallel()
	old, next := certstest.NewAuthority(t), certstest.NewAuthority(t)
	ca := filepath.Join(t.TempDir(), "ca")
	must(t, os.WriteFile(ca, []byte(read(t, old.File)), 0o600))
	ids, addrs := []string{"a", "b"}, freeAddrs(t, 2)
	var args [][]string
	var members []*process
	for i, id := range ids {
		cert, key := old.Issue(id)
		args = append(args, []string{"serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", "127.0.0.1:0", "--tls-cert", cert, "--tls-key", key, "--tls-ca", ca,
			"--member", "a=" + addrs[0], "--member", "b=" + addrs[1]})
		members = append(members, start(t, args[i]...))
	}
	addr := field(t, members[0].line(), "client")
	members[1].line()
	userCert, userKey := next.Issue("user")
	user := []string{"--server", addr, "--ca", next.File, "--cert", userCert, "--key", userKey}
	if r := zkctl(t, "", append(user, "ls", "/")...); r.code != exit.Unreachable {
		t.Errorf("the new CA is already trusted: %+v", r)
	}
	must(t, os.WriteFile(ca, []byte(read(t, old.File)+read(t, next.File)), 0o600))
	for _, id := range ids {
		cert, key := next.Issue(id)
		must(t, os.Rename(cert, filepath.Join(old.Dir, id+".crt")))
		must(t, os.Rename(key, filepath.Join(old.Dir, id+".key")))
	}
	eventually(t, "clients of the new CA are served", func() bool { return zkctl(t, "", append(user, "ls", "/")...).code == 0 })
	// b restarts with a certificate that a did not trust at startup. Writes
	// need b, so they prove that a trusts it now.
	if code := members[1].end(sigterm); code != 0 {
		t.Errorf("code %d, want 0", code)
	}
	start(t, args[1]...).line()
	zkctl(t, "", append(user, "create", "/x")...).want(t, 0, "/x\n")
}
