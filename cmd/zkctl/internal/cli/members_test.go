// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/monitor"
	"github.com/zk/zk/internal/test/zookeeper"
)

// A new member joins as an observer, and takes over the vote of the member that
// is removed.
func TestMembersReplacesMember(t *testing.T) {
	t.Parallel()
	super := "super:" + digestOf("super:secret")
	_, addrs := serve(t, "--dev-cluster", "3", "--reconfig", "--super-digest", super, "--words", "*")
	useServers(t, addrs)
	members := func() string {
		t.Helper()
		var list []configMember
		must(t, json.Unmarshal([]byte(zkctl(t, "", "members", "-o", "json").out), &list))
		text := ""
		for _, m := range list {
			text += m.ID + " " + m.Role + "\n"
		}
		return text
	}
	if got := members(); got != "m1 participant\nm2 participant\nm3 participant\n" {
		t.Fatalf("got %v, want m1, m2 and m3 as participants", got)
	}
	var list []configMember
	must(t, json.Unmarshal([]byte(zkctl(t, "", "members", "-o", "json").out), &list))
	new := start(t, "serve", "--id", "m4", "--observer", "--join", list[0].Addr, "--join", list[1].Addr, "--dir", filepath.Join(t.TempDir(), "m4"),
		"--peer-addr", "127.0.0.1:0", "--client-addr", "127.0.0.1:0")
	client := field(t, new.line(), "client")
	eventually(t, "m4 is an observer that serves clients", func() bool {
		return strings.HasSuffix(members(), "m4 observer\n") && strings.Contains(zkctl(t, "", "members").out, client)
	})
	if r := zkctl(t, "", "members", "remove", "m3"); r.code != exit.Auth || !strings.Contains(r.err, "super user") {
		t.Errorf("without permission: %+v, want code %d and a mention of the super user", r, exit.Auth)
	}
	zkctl(t, "", "members", "promote", "m1").want(t, exit.Usage, "")
	if r := zkctl(t, "", "members", "promote", "m4", "--auth", "digest:super:secret"); r.code != 0 || !strings.Contains(r.out, ":participant;"+client) {
		t.Errorf("promote: %+v, want code 0 and a participant at %s", r, client)
	}
	if r := zkctl(t, "", "members", "demote", "m3", "--auth", "digest:super:secret"); r.code != 0 || strings.Count(r.out, ":observer") != 1 {
		t.Errorf("demote: %+v, want code 0 and one observer", r)
	}
	if r := zkctl(t, "", "members", "remove", "m3", "--auth", "digest:super:secret"); r.code != 0 {
		t.Errorf("remove: %+v, want code 0", r)
	}
	eventually(t, "m4 has replaced m3", func() bool { return members() == "m1 participant\nm2 participant\nm4 participant\n" })
	// Nothing listens there.
	zkctl(t, "", "members", "add", "m5=127.0.0.1:1", "--auth", "digest:super:secret").want(t, exit.NoQuorum, "")
	if r := zkctl(t, "", "members", "add", "--observer", "m5=127.0.0.1:1", "--auth", "digest:super:secret"); r.code != 0 {
		t.Errorf("add: %+v, want code 0", r)
	}
	r := zkctl(t, "", "members", "add", "--observer", "m5=127.0.0.1:1;7", "--auth", "digest:super:secret")
	if r.code != 0 || !strings.Contains(r.err, "client address of m5 is not 7") {
		t.Errorf("with another client address: %+v, want code 0 and a warning that the client address of m5 is not 7", r)
	}
}

func TestStatusShowsServersAndClients(t *testing.T) {
	t.Parallel()
	_, addr := serve(t, "--words", "*")
	useServers(t, addr)
	owner := start(t, "create", "-e", "/mine")
	owner.line()
	r := zkctl(t, "", "status")
	if r.code != 0 || !strings.HasPrefix(r.out, addr+"  standalone  0x") {
		t.Errorf("got %+v, want a standalone server at %s", r, addr)
	}
	var sessions []monitor.Session
	must(t, json.Unmarshal([]byte(zkctl(t, "", "sessions", "-o", "json").out), &sessions))
	if len(sessions) != 1 || sessions[0].Timeout != "10s" || sessions[0].Server != addr || strings.Join(sessions[0].Ephemerals, " ") != "/mine" || !strings.HasPrefix(sessions[0].Client, "127.0.0.1:") {
		t.Errorf("got %+v, want one local session of 10s at %s, with /mine", sessions, addr)
	}
	dead := freeAddrs(t, 1)[0]
	r = zkctl(t, "", "status", "--server", addr+","+dead)
	if r.code != exit.Unreachable || !strings.Contains(r.out, dead+"  down ") || !strings.Contains(r.out, "standalone") || !strings.Contains(r.err, dead) {
		t.Errorf("got %+v, want %s down and the other server standalone", r, dead)
	}
	zkctl(t, "", "4lw", "ruok").want(t, 0, "imok\n")
	zkctl(t, "", "4lw", "ruok", "--server", addr+","+dead).want(t, exit.Unreachable, addr+":\nimok\n")
	zkctl(t, "", "4lw", "-o", "json", "ruok").want(t, 0, fmt.Sprintf("[{\"server\":%q,\"answer\":\"imok\"}]\n", addr))
	zkctl(t, "", "4lw", "mntr\n").want(t, exit.Usage, "")
	if r := zkctl(t, "", "get", "--timeout", "1m", "--server", dead, "/"); r.code != exit.Unreachable || !strings.Contains(r.err, "refused") { // at once, or the test takes a minute
		t.Errorf("got %+v, want a refused connection", r)
	}
	top := start(t, "top", "--every", "100ms", "--count", "3")
	for range 3 {
		if l := strings.Fields(top.line()); len(l) != 8 || l[0] != addr || l[1] != "standalone" || l[2] == "-" || l[3] == "-" {
			t.Errorf("top shows %q, want 8 columns: %s, standalone and then values", l, addr)
		}
	}
	if top.Wait(t) != 0 {
		t.Errorf("top has failed, want exit code 0: %s", top.Stderr())
	}
	_, quiet := serve(t)
	if r := zkctl(t, "", "sessions", "--server", quiet); r.code != 1 || !strings.Contains(r.err, "--words") {
		t.Errorf("got %+v, want exit code 1 and a hint of --words", r)
	}
	if r := zkctl(t, "", "--version"); r.code != 0 || !strings.HasPrefix(r.out, "zkctl ") {
		t.Errorf("got %+v, want a version", r)
	}
}

func TestMembersReconfiguresZooKeeper(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	servers, err := zookeeper.StartEnsemble(ctx, 3, zookeeper.Options{Config: []string{"reconfigEnabled=true", "skipACL=yes", "standaloneEnabled=false"}})
	must(t, err)
	for _, s := range servers {
		defer s.Stop()
	}
	useServers(t, servers[0].Addr)
	r := zkctl(t, "", "members")
	if r.code != 0 || strings.Count(r.out, "  participant  127.0.0.1:") != 3 || !strings.HasPrefix(r.out, "1  ") {
		t.Fatalf("got %+v, want three participants", r)
	}
	for { // ZooKeeper may close connections during a reconfiguration, which leaves the outcome unknown
		r := zkctl(t, "", "members", "remove", "3")
		if r.code == exit.Unreachable && ctx.Err() == nil {
			continue
		}
		if strings.Contains(r.out, "server.3=") || r.code != 0 && !strings.Contains(r.err, `no member "3"`) {
			t.Errorf("remove: %+v, want server 3 gone, by now or before", r)
		}
		break
	}
	if r := zkctl(t, "", "members"); strings.Count(r.out, "\n") != 2 {
		t.Errorf("got %+v, want two members", r)
	}
	version, _, _ := strings.Cut(zkctl(t, "", "config", "-c").out, " ")
	zkctl(t, "", "reconfig", "-v", "1", "-remove", "2").want(t, exit.BadVersion, "")
	if r := zkctl(t, "", "reconfig", "-v", version, "-add", "server.3=127.0.0.1:1:2:observer;3"); r.code != 0 || !strings.Contains(r.out, "server.3=127.0.0.1:1:2:observer") {
		t.Errorf("reconfig: %+v, want code 0 and server 3 as an observer", r)
	}
}
