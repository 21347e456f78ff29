// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

// stoppedZooKeeper returns a zoo.cfg whose dataDir has the sample's files.
func stoppedZooKeeper(t *testing.T, myid, text string) string {
	sample, err := zip.OpenReader(storedSample)
	must(t, err)
	defer sample.Close()
	file := saveZooCfg(t, myid, text)
	must(t, os.CopyFS(filepath.Dir(file), sample))
	return file
}

func httpStatus(url string) int {
	r, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(url)
	if err != nil {
		return 0
	}
	r.Body.Close()
	return r.StatusCode
}

// Members have a quorum, but too few of ZooKeeper's files. Every door stays
// closed, also after a crash (OP-80).
func TestNoDoorOpensBeforeTheTakeoverIsDone(t *testing.T) {
	testsize.LongOnly(t, "it waits for a session of ZooKeeper in real time")
	t.Parallel()
	addrs := freeAddrs(t, 7)
	text := fmt.Sprintf("server.1=%s:1\nserver.2=%s:1\nserver.3=%s:1\nreadonlymode.enabled=true\n", addrs[0], addrs[1], addrs[2])
	clients, consoles := addrs[3:5], addrs[5:7]
	files := []string{stoppedZooKeeper(t, "1", text), saveZooCfg(t, "2", text)}
	dirs := []string{t.TempDir(), t.TempDir()}
	begin := func(i int) *process {
		return start(t, "serve", "--config", files[i], "--dir", dirs[i], "--client-addr", clients[i], "--admin-addr", consoles[i])
	}
	last := []string{"serve", "--config", stoppedZooKeeper(t, "3", text), "--dir", t.TempDir(), "--client-addr", "127.0.0.1:0"}
	third := start(t, append(last, "--from-dir", t.TempDir())...) // the wrong directory
	members := []*process{begin(0), begin(1)}
	if code := third.Wait(t); code != exit.Usage || !strings.Contains(third.Stderr(), "no complete ZooKeeper snapshot") {
		t.Fatalf("code %d, want %d and \"no complete ZooKeeper snapshot\"\n%s", code, exit.Usage, third.Stderr())
	}
	for i := range members {
		eventually(t, "the member opens", func() bool { return httpStatus("http://"+consoles[i]+"/livez") == 200 })
		members[i].end(os.Kill)
	}
	zkctl(t, "", "serve", "--id", "1", "--dir", dirs[0], "--member", "1="+addrs[0]).want(t, exit.Usage, "")
	members = []*process{begin(0), begin(1)}
	members[0].awaitStderr("waiting for ZooKeeper's files of a majority; none from: 2, 3")
	for i, console := range consoles {
		for path, want := range map[string]int{
			"livez": 200, "startupz": 200, "api/v1/status": 200, "readyz": 503, "healthz": 503,
			"api/v1/znodes/": 503, "znodes/v1/": 503, "api/v1/backup": 503,
		} {
			if got := httpStatus("http://" + console + "/" + path); got != want {
				t.Errorf("member %d answers %s with %d, want %d", i+1, path, got, want)
			}
		}
		if got := word(clients[i], "srvr"); !strings.Contains(got, "not currently serving") {
			t.Errorf("member %d says %q, want \"not currently serving\"", i+1, got)
		}
		zkctl(t, "", "--server", clients[i], "--timeout", "300ms", "--read-only", "ls", "/").want(t, exit.Unreachable, "")
	}
	if r := zkctl(t, "", "--server", clients[0], "status"); !strings.Contains(r.out+r.err, "waits for a takeover") {
		t.Errorf("status: %+v, want \"waits for a takeover\"", r)
	}

	start(t, last...)
	expired := regexp.MustCompile(`.*/ttl".*\n`) // The sample is older than their time to live.
	for i, p := range members {
		p.line()
		want := read(t, filepath.Join(filepath.Dir(files[0]), "export"))
		if got := export(t, clients[i]); expired.ReplaceAllString(got, "") != expired.ReplaceAllString(want, "") {
			t.Errorf("member %d serves\n%s\nwant what is in %s", i+1, got, filepath.Join(filepath.Dir(files[0]), "export"))
		}
		if got := httpStatus("http://" + consoles[i] + "/api/v1/znodes/d1"); got != 200 {
			t.Errorf("member %d answers with %d, want 200", i+1, got)
		}
	}
}

// Neither a restart nor the migrate of an older runbook brings back what clients
// have deleted (OP-85).
func TestFilesAreTakenOverOnlyOnce(t *testing.T) {
	t.Parallel()
	file, dir := stoppedZooKeeper(t, "", "clientPort=0"), t.TempDir()
	p, addr := serve(t, "--dir", dir, "--from-dir", filepath.Dir(file))
	useServers(t, addr)
	zkctl(t, "", "deleteall", "--yes", "/d1", "--auth", "digest:ann:1").want(t, 0, "")
	zkctl(t, "", "migrate", "--yes", "--from-config", file, "--auth", "digest:ann:1").want(t, 0, "")
	p.end(sigterm)
	restart := func() {
		p, addr := serve(t, "--dir", dir, "--config", file)
		zkctl(t, "", "--server", addr, "stat", "/d1").want(t, exit.NoNode, "")
		p.end(sigterm)
	}
	restart()

	// The operator has gone back to ZooKeeper for a while.
	must(t, os.WriteFile(filepath.Join(filepath.Dir(file), "version-2", "log.1000"), nil, 0o600))
	r := zkctl(t, "", "serve", "--dir", dir, "--config", file)
	if hold := filepath.Join(dir, "takeover"); r.code != exit.Usage || !strings.Contains(r.err, "or delete "+hold) {
		t.Fatalf("got %+v, want a usage error that names %s", r, hold)
	}
	must(t, os.Remove(filepath.Join(dir, "takeover")))
	restart()
	restart()
}

// A client keeps running while zkctl takes the place of a real ZooKeeper. The
// member was first tried beside it.
func TestServeTakesThePlaceOfZooKeeper(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	dir := t.TempDir()
	old, err := zookeeper.Start(ctx, zookeeper.Options{Dir: dir, Properties: []string{"zookeeper.preAllocSize=16"}})
	must(t, err)
	defer old.Stop()
	args := []string{"--config", filepath.Join(dir, "zoo.cfg"), "--dir", t.TempDir()}
	beside, _ := serve(t, args...)
	beside.awaitStderr("ZooKeeper still runs")
	beside.end(sigterm)

	_, other := serve(t)
	zkctl(t, "create /turns\ncreate -s /turns/\ndelete /turns/0000000000\ncreate /invoice 41", "--server", other).
		want(t, 0, "/turns\n/turns/0000000000\n/invoice\n")
	zkctl(t, "", "--server", old.Addr, "migrate", "--from", other).want(t, 0, "") // ZooKeeper cannot set a counter
	zkctl(t, "", "--server", old.Addr, "setquota", "-N", "2", "/turns").want(t, 0, "")
	app, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{old.Addr}})
	must(t, err)
	defer app.Close()
	old.Stop()
	start(t, append([]string{"serve", "--enforce-quota"}, args...)...)
	if _, _, err := app.Get(ctx, "/invoice"); !errors.Is(err, zk.ErrSessionExpired) {
		t.Errorf("the old session: %v, want ErrSessionExpired", err)
	}
	zkctl(t, "get /invoice\ncreate -s /turns/", "--server", old.Addr).want(t, 0, "41\n/turns/0000000001\n")
	zkctl(t, "", "--server", old.Addr, "create", "/turns/more").want(t, exit.NoSpace, "")
}

// The copy is killed, and then all members. No client gets in before a second
// copy has verified the tree, without what the source has deleted (OP-87, OP-88).
func TestNoDoorOpensBeforeALiveMigrationIsVerified(t *testing.T) {
	testsize.SkipByDefault(t, "it runs several servers in real time")
	t.Parallel()
	_, old := serve(t)
	zkctl(t, "create /invoice 41\ncreate /gone", "--server", old).want(t, 0, "/invoice\n/gone\n")
	addrs := freeAddrs(t, 8)
	peers, clients, consoles, doors := addrs[0:2], addrs[2:4], addrs[4:6], addrs[6:8]
	dirs := []string{t.TempDir(), t.TempDir()}
	begin := func(i int, more ...string) *process {
		return start(t, append([]string{
			"serve", "--id", fmt.Sprint(i), "--dir", dirs[i], "--member", "0=" + peers[0], "--member", "1=" + peers[1],
			"--client-addr", clients[i], "--admin-addr", consoles[i], "--read-only-mode",
		}, more...)...)
	}
	wantClosed := func() {
		t.Helper()
		for i := range clients {
			eventually(t, "the member opens", func() bool { return httpStatus("http://"+consoles[i]+"/livez") == 200 })
			zkctl(t, "", "--server", clients[i], "--timeout", "300ms", "--read-only", "ls", "/").want(t, exit.Unreachable, "")
			for _, path := range []string{"/readyz", "/api/v1/znodes/"} {
				if got := httpStatus("http://" + consoles[i] + path); got != 503 {
					t.Errorf("member %d answers %s with %d, want 503", i, path, got)
				}
			}
		}
	}
	follow := func() *process {
		p := start(t, "--server", doors[0], "--timeout", "40s", "migrate", "--from", old, "--follow", "--yes")
		p.awaitStderr("following")
		return p
	}
	members := []*process{begin(0, "--migrate-addr", doors[0]), begin(1, "--migrate-addr", doors[1])}
	members[0].awaitStderr("zkctl --server " + doors[0] + " migrate --from")
	follower := follow()
	wantClosed()
	for _, p := range append(members, follower) {
		p.end(os.Kill)
	}
	zkctl(t, "set /invoice 42\ndelete /gone", "--server", old).want(t, 0, "")

	members = []*process{begin(0, "--migrate-addr", doors[0]), begin(1)}
	members[0].awaitStderr("zkctl --server " + doors[0] + " migrate --from")
	follower = follow()
	wantClosed()
	if code := follower.end(os.Interrupt); code != 0 || !strings.Contains(follower.Stderr(), "now serves clients") {
		t.Fatalf("code %d, want 0 and \"now serves clients\"\n%s", code, follower.Stderr())
	}
	for i, p := range members {
		p.line()
		zkctl(t, "ls /\nget /invoice", "--server", clients[i]).want(t, 0, "invoice\nzookeeper\n42\n")
	}
	zkctl(t, "", "--server", doors[0], "ls", "/").want(t, exit.Unreachable, "")
}

// Neither files nor a subtree end the wait, but the command that migrate names
// does. The same flags serve for later starts (OP-88).
func TestPartialMigrationIsServedOnlyOnRequest(t *testing.T) {
	testsize.SkipByDefault(t, "it starts several processes")
	t.Parallel()
	_, old := serve(t)
	zkctl(t, "", "--server", old, "create", "/invoice", "41").want(t, 0, "/invoice\n")
	file, addrs := stoppedZooKeeper(t, "", "clientPort=0"), freeAddrs(t, 2)
	client, door := addrs[0], addrs[1]
	args := []string{"serve", "--config", file, "--dir", t.TempDir(), "--client-addr", client, "--migrate-addr", door}
	for _, wrong := range [][]string{{"--from-dir", filepath.Dir(file)}, {"--dev-cluster", "1"}, {"--migrate-addr", "2182"}} {
		zkctl(t, "", append([]string{"serve", "--migrate-addr", door}, wrong...)...).want(t, exit.Usage, "")
	}
	p := start(t, args...)
	p.awaitStderr("serving no client")
	zkctl(t, "", "--server", door, "ls", "/").want(t, 0, "zookeeper\n")
	var advice string
	for _, from := range [][]string{{"--from-config", file}, {"--from", old, "/invoice"}} {
		r := zkctl(t, "", append([]string{"--server", door, "--auth", "digest:ann:1", "migrate", "--yes"}, from...)...)
		_, advice, _ = strings.Cut(r.err, "as it is with: zkctl --server "+door)
		if r.code != 0 || advice == "" {
			t.Fatalf("got %+v, want success, and advice on how to finish", r)
		}
		zkctl(t, "", "--server", client, "--timeout", "300ms", "ls", "/").want(t, exit.Unreachable, "")
	}
	zkctl(t, advice, "--server", door).want(t, 0, "")
	p.line()
	p.end(sigterm)
	p = start(t, args...)
	p.line()
	p.awaitStderr("--migrate-addr stays closed")
	zkctl(t, "", "--server", client, "get", "/invoice").want(t, 0, "41\n")
}
