// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
)

// The last of three processes serves again without a restart.
func TestRecoverQuorumKeepsSurvivorRunning(t *testing.T) {
	testsize.SkipByDefault(t, "it runs several servers in real time")
	t.Parallel()
	ids, addrs := []string{"a", "b", "c"}, freeAddrs(t, 3)
	var members []*process
	for _, id := range ids {
		args := []string{
			"serve", "--id", id, "--dir", filepath.Join(t.TempDir(), id), "--client-addr", "127.0.0.1:0",
			"--admin-addr", "127.0.0.1:0", "--admin-access", "operate",
		}
		for i, addr := range addrs {
			args = append(args, "--member", ids[i]+"="+addr)
		}
		members = append(members, start(t, args...))
	}
	members[0].line()
	members[1].line()
	line := members[2].line()
	client, console := field(t, line, "client"), field(t, line, "admin")
	zkctl(t, "", "--server", client, "--timeout", "30s", "create", "/kept", "data").want(t, exit.OK, "/kept\n")
	if r := zkctl(t, "", "recover-quorum", "--lost", "a,b", console); r.code != exit.NoQuorum {
		t.Fatalf("with a quorum: %v, want code %d", r, exit.NoQuorum)
	}
	members[0].end(os.Kill)
	members[1].end(os.Kill)

	var r result
	eventually(t, "the survivor gives up on its leader", func() bool {
		r = zkctl(t, "", "recover-quorum", "--dry-run", "-o", "json", console)
		return r.code != exit.NoQuorum
	})
	var plan recovery
	if err := json.Unmarshal([]byte(r.out), &plan); err != nil || !slices.Equal(plan.Lost, ids[:2]) {
		t.Fatalf("got %+v, %v, want %q as lost", r, err, ids[:2])
	}
	r = zkctl(t, "y\n", "recover-quorum", console)
	if r.code != exit.Usage || !strings.Contains(r.err, "use --lost a,b") {
		t.Fatalf("without a terminal: %v, want code %d and the hint \"use --lost a,b\"", r, exit.Usage)
	}
	r = zkctl(t, "", "recover-quorum", "--lost", "a,b", "--max-timeout", "1s", console)
	if r.code != exit.OK || !strings.Contains(r.out, "those after zxid 0x") || !strings.Contains(r.out, "at least 1s") {
		t.Fatalf("got %+v, want success, and a note of the writes that may be lost", r)
	}
	eventually(t, "sessions open again", func() bool { return zkctl(t, "", "--server", client, "get", "/kept").out == "data\n" })
}

// The steps of "Undo a mistaken recovery" in docs/recovery.md.
func TestRecoverQuorumUndoesAMistakenRecovery(t *testing.T) {
	testsize.LongOnly(t, "it waits for elections in real time")
	t.Parallel()
	ids, addrs, dir := []string{"a", "b", "c"}, freeAddrs(t, 9), t.TempDir()
	peers, clients, consoles := addrs[:3], addrs[3:6], addrs[6:]
	run := func(i int) *process {
		args := []string{
			"serve", "--id", ids[i], "--dir", filepath.Join(dir, ids[i]), "--client-addr", clients[i],
			"--admin-addr", consoles[i], "--admin-access", "operate",
		}
		for i, addr := range peers {
			args = append(args, "--member", ids[i]+"="+addr)
		}
		return start(t, args...)
	}
	recoverOn := func(i int, lost string) {
		t.Helper()
		eventually(t, "a recovery on "+ids[i], func() bool {
			return zkctl(t, "", "recover-quorum", "--lost", lost, "--max-timeout", "1s", "http://"+consoles[i]).code == exit.OK
		})
	}
	a, b, c := run(0), run(1), run(2)
	a.line()
	b.line()
	c.line()
	zkctl(t, "", "--server", clients[0], "--timeout", "30s", "create", "/tree", "wanted").want(t, exit.OK, "/tree\n")
	a.end(os.Kill)
	b.end(os.Kill)
	recoverOn(2, "a,b")
	eventually(t, "a write after the recovery", func() bool {
		return zkctl(t, "", "--server", clients[2], "set", "/tree", "mistaken").code == exit.OK
	})
	for i := range 2 {
		p := run(i)
		p.Wait(t)
		if !strings.Contains(p.Stderr(), "the quorum was recovered without this member") {
			t.Fatalf("%s beside the recovered member: got %v, want it to stop as left behind", ids[i], p)
		}
	}

	c.end(os.Kill)
	a, b = run(0), run(1)
	a.awaitStderr("the quorum was recovered without these members")
	eventually(t, "the members that were left behind elect a leader", func() bool {
		answer, err := http.Get("http://" + consoles[0] + "/metrics")
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		return strings.Contains(string(text), "\nzk_has_leader 1\n")
	})
	recoverOn(0, "c")
	a.line()
	b.line()
	eventually(t, "the old tree is served", func() bool {
		return zkctl(t, "", "--server", clients[1], "get", "/tree").out == "wanted\n"
	})
}

func TestRecoverQuorumRefusesBadInput(t *testing.T) {
	t.Parallel()
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer m.Close()
	must(t, m.Ready(t.Context()))
	mux := http.NewServeMux()
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Password("root", "a:b", admin.Caller{Access: admin.Operate})})
	server := httptest.NewServer(mux)
	defer server.Close()
	console, host := server.URL+"/zk", server.Listener.Addr().String()
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"--auth basic:root:a:b " + console, exit.NoQuorum, "has a quorum"},
		{"--auth basic:root:wrong " + console, exit.Auth, "password"},
		{"--auth digest:root:a:b " + console, exit.Usage, "basic:USER:PASSWORD"},
		{"--max-timeout 0 " + console, exit.Usage, "between 1ms and 24h"},
		{"--ca ca.pem " + console, exit.Usage, "https"},
		{"--server " + host + " " + console, exit.Usage, "does not use --server"},
		{"http://root:a@" + host, exit.Usage, "--auth"},
		{host, exit.Usage, "expected the URL"},
		{server.URL, exit.Internal, "no member's console"},
	} {
		r := zkctl(t, "", append([]string{"recover-quorum"}, strings.Fields(c.args)...)...)
		if r.code != c.code || !strings.Contains(r.err, c.says) {
			t.Errorf("%s: %v, want code %d and %q", c.args, r, c.code, c.says)
		}
	}
}
