// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/lock"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/recipes"
)

// lockTimeout is the session timeout of the commands that hold a lock. A busy
// machine may stall them for a third of it before they lose the lock.
const lockTimeout = "--timeout=20s"

// testServer is the server of a test and its subtests.
type testServer struct {
	console string // "" for Apache ZooKeeper
	kill    func()
}

// startServer starts a "member", an "older-member" or "apache".
func startServer(t *testing.T, kind string) testServer {
	t.Helper()
	if kind == "apache" {
		testsize.LongOnly(t, "it starts a JVM")
		zookeeper.Require(t)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		s, err := zookeeper.Start(ctx, zookeeper.Options{})
		must(t, err)
		stop := sync.OnceFunc(s.Stop)
		t.Cleanup(stop)
		useServers(t, s.Addr)
		return testServer{kill: stop}
	}
	p := start(t, "serve", "--client-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--admin-access", "operate")
	line := p.line()
	addr := field(t, line, "client")
	if kind == "older-member" {
		addr = olderMember(t, addr)
	}
	useServers(t, addr)
	return testServer{field(t, line, "admin"), p.Kill}
}

// onEachServer runs a test of zkctl lock with recipes.Lock, and with the
// fallback.
func onEachServer(t *testing.T, test func(*testing.T, testServer)) {
	t.Parallel()
	runAtOnce(t, []string{"member", "older-member", "apache"}, func(t *testing.T, kind string) {
		test(t, startServer(t, kind))
	})
}

// runAtOnce runs a subtest for each name. They mostly wait for sessions to
// expire, so they need no processor each, as t.Parallel would assume.
func runAtOnce(t *testing.T, names []string, test func(t *testing.T, name string)) {
	var running sync.WaitGroup
	for _, name := range names {
		running.Go(func() { t.Run(name, func(t *testing.T) { test(t, name) }) })
	}
	running.Wait()
}

// awaitContenders waits until exactly these processes hold a lock or wait for it,
// in this order. One that has exited may stay until its session expires.
func awaitContenders(t *testing.T, path string, want ...*process) (line []lock.Contender) {
	t.Helper()
	eventually(t, "the contenders for "+path, func() bool {
		line = nil
		err := json.Unmarshal([]byte(zkctl(t, "", "lock", "-o", "json", path).out), &line)
		return err == nil && slices.EqualFunc(line, want, func(c lock.Contender, p *process) bool {
			return strings.HasSuffix(c.Data, " "+strconv.Itoa(p.Pid()))
		})
	})
	return line
}

// zkctl lock runs commands one at a time, and stops one that has lost its lock.
func TestLockRunsOneCommandAtATime(t *testing.T) {
	testsize.LongOnly(t, "it waits for sessions to expire in real time")
	onEachServer(t, func(t *testing.T, server testServer) {
		testLockExcludes(t)
		testLockTurns(t, server)
	})
}

func testLockTurns(t *testing.T, server testServer) {
	token := func(r result) int {
		t.Helper()
		n, err := strconv.Atoi(strings.TrimSpace(r.out))
		if err != nil || r.code != 0 {
			t.Fatalf("code %d, %q, want 0 and a token: %s", r.code, r.out, r.err)
		}
		return n
	}
	zkctl(t, "", "create", "-p", "/locks/a").want(t, 0, "/locks/a\n") // an empty container could go at any time
	first := token(zkctl(t, "", "lock", "/locks/a", "sh", "-c", "echo $ZK_TOKEN"))
	if next := token(zkctl(t, "", "lock", "/locks/a", "--", "sh", "-c", "echo $ZK_TOKEN")); next <= first {
		t.Errorf("token %d after %d, want a greater one", next, first)
	}
	zkctl(t, "", "lock", "/locks/a", "sh", "-c", "exit 42").want(t, 42, "")
	zkctl(t, "", "lock", "/locks/a", "no-such-program").want(t, exit.Usage, "")
	zkctl(t, "", "lock", "/locks/a", "--").want(t, exit.Usage, "")
	awaitContenders(t, "/locks/a")
	if r := zkctl(t, "", "lock", "/locks/a"); r.code != 0 || r.out != "" || !strings.Contains(r.err, "the lock is free") {
		t.Errorf("a lock that is free: %+v, want code 0, no output and \"the lock is free\"", r)
	}

	stray := "/locks/b/_c_00000000-0000-4000-8000-000000000000-lock-0000000000"
	zkctl(t, "", "create", "-p", stray).want(t, 0, stray+"\n")
	// Otherwise it would wait forever, or report that the lock is held.
	for _, flag := range []string{"--wait=1h", "--try"} {
		if r := zkctl(t, "", "lock", flag, "/locks/b", "echo", "no"); r.code != exit.Internal || !strings.Contains(r.err, stray) {
			t.Errorf("%s: got %+v, want an error that names %s", flag, r, stray)
		}
	}
	if r := zkctl(t, "", "lock", "/locks/b"); !strings.Contains(r.out, "stray") || strings.Contains(r.out, "holds") {
		t.Errorf("behind a znode that no session owns: %+v, want it listed as stray, and no holder", r)
	}

	end := filepath.Join(t.TempDir(), "end")
	holder := start(t, "lock", lockTimeout, "/locks/a", "sh", "-c", "echo in; while [ ! -e "+end+" ]; do sleep 0.1; done; echo out")
	if l := holder.line(); l != "in" {
		t.Fatalf("got %v, want in", l)
	}
	zkctl(t, "", "lock", "--try", "/locks/a", "echo", "no").want(t, exit.NodeExists, "")
	zkctl(t, "", "lock", "--wait", "100ms", "/locks/a", "echo", "no").want(t, exit.NodeExists, "")
	waiter := start(t, "lock", lockTimeout, "/locks/a", "sh", "-c", "cat "+end+"; echo mine; exec sleep 1000")
	if line := awaitContenders(t, "/locks/a", holder, waiter); !line[0].Holds || line[1].Holds || line[0].Session == line[1].Session {
		t.Errorf("got %+v, want a holder and a waiter of different sessions", line)
	}
	must(t, os.WriteFile(end, []byte("after it\n"), 0o600))
	if l := holder.line(); l != "out" {
		t.Errorf("got %v, want out", l)
	}
	if l := waiter.line() + waiter.line(); l != "after itmine" {
		t.Errorf(`got %v, want "after it" and "mine"`, l)
	}
	server.kill()
	waiter.Wait(t)
	if code := waiter.ExitCode(); code != exit.Expired {
		t.Errorf("without a server it ended with %d, want %d: %s", code, exit.Expired, waiter.Stderr())
	}
}

// zkctl lock takes turns with a program that embeds zk.
func TestLockExcludesRecipesLock(t *testing.T) {
	t.Parallel()
	m, addr := embed(t)
	useServers(t, addr)
	lock := recipes.NewLock(m, "/shared")
	held, err := lock.Acquire(t.Context())
	must(t, err)
	zkctl(t, "", "lock", "--try", "/shared", "echo", "no").want(t, exit.NodeExists, "")
	p := start(t, "lock", "/shared", "sh", "-c", "echo $ZK_TOKEN; read line")
	eventually(t, "two contenders", func() bool { return strings.Count(zkctl(t, "", "ls", "/shared").out, "\n") == 2 })
	must(t, held.Release(t.Context()))
	if token, err := strconv.ParseInt(p.line(), 10, 64); err != nil || zk.Token(token) <= held.Token() {
		t.Errorf("token %v after %v, %v, want a greater one", token, held.Token(), err)
	}
	held, err = lock.Acquire(t.Context()) // closing its standard input ends the command
	must(t, err)
	must(t, held.Release(t.Context()))

	// It uses recipes.Lock, so it waits for the grace period of a holder that
	// has vanished.
	gone, err := m.NewSession(t.Context(), zk.SessionConfig{})
	must(t, err)
	_, err = (&recipes.Lock{Session: gone, Path: "/shared", Grace: time.Hour}).Acquire(t.Context())
	must(t, err)
	must(t, gone.Close())
	zkctl(t, "", "lock", "--try", "/shared", "echo", "no").want(t, exit.NodeExists, "")
}

// A lock excludes others whatever its path is, and whichever client holds it.
func testLockExcludes(t *testing.T) {
	for _, path := range []string{"/jobs/block-import", "/locks/lock-1"} {
		zkctl(t, "", "lock", path, program, "lock", "--try", path, "echo", "no").want(t, exit.NodeExists, "")
	}
	zkctl(t, "", "create", "/l").want(t, 0, "/l\n")
	for _, name := range []string{
		"lock-", "block-a-lock-", strings.Repeat("a", 32) + "__lock__",
		strings.Repeat("a", 32) + "__rlock__", "_c_" + strings.Repeat("a", 32) + "-__WRIT__",
	} {
		holder := start(t, "create", "-e", "-s", "/l/"+name)
		holder.line()
		zkctl(t, "", "lock", "--try", "/l", "echo", "no").want(t, exit.NodeExists, "")
		holder.end(sigterm)
	}

	// A waiter whose znode was deleted does not get the lock.
	awaitContenders(t, "/l")
	holder := start(t, "create", "-e", "-s", "/l/lock-")
	holder.line()
	waiter := start(t, "lock", "/l", "echo", "no")
	var names []string
	eventually(t, "two contenders", func() bool {
		names = strings.Fields(zkctl(t, "", "ls", "/l").out)
		return len(names) == 2
	})
	zkctl(t, "", "delete", "/l/"+names[0]).want(t, 0, "")
	holder.end(sigterm)
	waiter.Wait(t)
	if line := waiter.Stdout(); line != "" || waiter.ExitCode() != exit.Expired {
		t.Errorf("it printed %q, and ended with %v, want nothing and %d", line, waiter.ExitCode(), exit.Expired)
	}
}
