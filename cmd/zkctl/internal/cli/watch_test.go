// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
)

// prints reads lines that begin with the given texts, and returns the last one.
func (p *process) prints(prefixes ...string) (line string) {
	p.t.Helper()
	for _, want := range prefixes {
		line = p.line()
		if !strings.HasPrefix(line, want) {
			p.t.Fatalf("%q, want %q", line, want)
		}
	}
	return line
}

// Changes are printed as they happen, with and without a feed.
func TestWatchPrintsChanges(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"member", "older-member"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			startServer(t, kind)
			testWatch(t)
			want := map[string]int{"member": exit.BadVersion, "older-member": exit.Usage}[kind]
			zkctl(t, "", "watch", "--after", "0x1", "/").want(t, want, "")
		})
	}
}

func testWatch(t *testing.T) {
	w := start(t, "watch", "/")
	w.awaitStderr("watching")
	three := start(t, "watch", "-o", "json", "--kind", "children", "--count", "1", "/")
	three.awaitStderr("watching")
	zkctl(t, "", "create", "/a", "x").want(t, 0, "/a\n")
	zkctl(t, "", "set", "/a", "y").want(t, 0, "")
	zkctl(t, "", "delete", "/a").want(t, 0, "")
	w.prints("created /a 0x", "changed /a 0x", "deleted /a 0x")
	reserved := start(t, "watch", "/zookeeper/quota")
	reserved.awaitStderr("watching")
	zkctl(t, "", "create", "/zookeeper/quota/a").want(t, 0, "/zookeeper/quota/a\n")
	w.prints("created /zookeeper/quota/a 0x")
	reserved.prints("created /zookeeper/quota/a 0x")
	var ev struct{ Type, Path, Zxid string }
	must(t, json.Unmarshal([]byte(three.line()), &ev))
	if ev.Type != "children" || ev.Path != "/" || ev.Zxid == "" {
		t.Errorf("got %+v, want a children event of the root, with a zxid", ev)
	}
	three.Wait(t)
	if code := three.ExitCode(); code != 0 {
		t.Errorf("after --count it ended with %d, want 0", code)
	}
	if code := w.end(os.Interrupt); code != exit.Interrupted {
		t.Errorf("code %d after an interrupt, want %d", code, exit.Interrupted)
	}
}

func TestWatchReplaysAfterZxid(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr+"/app")
	zkctl(t, "", "--server", addr, "create", "/app").want(t, 0, "/app\n")
	w := start(t, "watch", "--data", "/")
	w.awaitStderr("watching")
	zkctl(t, "", "create", "/a", "one\nline").want(t, 0, "/a\n")
	first := strings.SplitN(w.prints("created /a 0x"), " ", 4)
	if first[3] != `"one\nline"` {
		t.Errorf("the data is %s, want %q", first[3], "one\nline")
	}
	zkctl(t, "", "setAcl", "/a", "world:anyone:cdrw").want(t, 0, "")
	zkctl(t, "", "create", "/a/b").want(t, 0, "/a/b\n")
	w.prints("acl /a 0x")
	zxid := strings.Fields(w.prints("created /a/b 0x"))[2]

	zkctl(t, "", "watch", "--after", first[2], "--count", "1", "/").want(t, 0, "created /a/b "+zxid+"\n")
	zkctl(t, "", "watch", "--after", first[2], "--count", "1", "--kind", "node", "/a").want(t, 0, "children /a "+zxid+"\n")
	r := zkctl(t, "", "watch", "--after", first[2], "--count", "1", "--data", "-o", "json", "/")
	var ev struct {
		Type, Data string
		Stat       jsonStat
	}
	if json.Unmarshal([]byte(r.out), &ev) != nil || ev.Type != "acl" || ev.Data != "one\nline" || ev.Stat.Aversion != 1 {
		t.Errorf("got %+v, want an acl event with the data and aversion 1", r)
	}
	for _, foreign := range []string{"0x1", "0x7fffffffffffffff"} {
		if r := zkctl(t, "", "watch", "--after", foreign, "/"); r.code != exit.BadVersion || !strings.Contains(r.err, "another ensemble") {
			t.Errorf("got %+v, want an error that names another ensemble", r)
		}
	}
	for _, bad := range []string{"12", "0x0", "0xfg"} {
		zkctl(t, "", "watch", "--after", bad, "/").want(t, exit.Usage, "")
	}
}

// Changes that happen while a watcher is disconnected are printed afterwards,
// even if its session has expired.
func TestWatchResumesAfterDisconnect(t *testing.T) {
	testsize.LongOnly(t, "it starts many processes")
	t.Parallel()
	_, addr := serve(t, "--max-session-timeout", "8s", "--words", "mntr")
	useServers(t, addr)
	proxy := relay(t, addr)
	w := start(t, "--server", proxy.addr, "--timeout", "1m", "watch", "/a") // the server grants 8 s
	w.awaitStderr("watching")
	proxy.cut(true)
	w.awaitStderr("no contact with a leader")
	zkctl(t, "", "create", "/a").want(t, 0, "/a\n")
	zkctl(t, "", "delete", "/a").want(t, 0, "")
	eventually(t, "the session expires", func() bool { return strings.Contains(word(addr, "mntr"), "global_sessions\t0\n") })
	proxy.cut(false)
	w.prints("created /a 0x", "deleted /a 0x")
}
