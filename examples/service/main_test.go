// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

func needsSIGTERM(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no SIGTERM")
	}
}

// Three instances with 1,000 shards are restarted one after the other, and then
// one is killed. No routed request fails, the shares become equal again, and no
// report is made twice.
func TestRollingRestartLosesNoRequest(t *testing.T) {
	testsize.SkipByDefault(t, "it restarts real processes under load")
	needsSIGTERM(t)
	t.Parallel()
	f := startFleet(t, 3, false)
	var (
		clients          sync.WaitGroup
		over             atomic.Bool
		requests, failed atomic.Int64
		owners           sync.Map // the addresses in responses
	)
	stop := func() { over.Store(true); clients.Wait() }
	defer stop()
	for range 4 {
		clients.Go(func() {
			for n := 0; !over.Load(); n++ {
				in := f.instances[n%3]
				if !in.balancer.TryRLock() {
					continue
				}
				user := fmt.Sprint("user-", requests.Add(1))
				answer, err := f.call(in, "GET", "/hello?user="+user, "")
				in.balancer.RUnlock()
				if rest, addr, _ := strings.Cut(answer, " at "); err == nil && strings.HasPrefix(rest, "Hello, "+user+",") {
					owners.Store(strings.TrimSpace(addr), true)
				} else if failed.Add(1) <= 5 {
					t.Errorf("%s: got %q, %v, want the answer of the shard's owner", user, answer, err)
				}
			}
		})
	}
	awaitOwners := func(what string, owns func(*instance) bool) {
		t.Helper()
		owners.Clear()
		before := requests.Load()
		f.await(what, func() bool {
			for _, in := range f.instances {
				if _, ok := owners.Load(in.args.Web); owns(in) && !ok {
					return false
				}
			}
			return requests.Load() > before+100
		})
	}
	all := func(*instance) bool { return true }
	rejoin := func(in *instance) {
		t.Helper()
		f.start(in)
		f.awaitPage(in, "/zk/readyz", "")
		in.balancer.Unlock()
		awaitOwners("all instances to own shards", all)
		f.await("equal shares", func() bool {
			page, _ := f.call(in, "GET", "/zk/api/v1/shards/service/shards?limit=1000", "")
			return !slices.ContainsFunc(f.instances, func(in *instance) bool {
				return strings.Count(page, `"addr":"`+in.args.Web+`"`) < 333
			})
		})
	}
	awaitOwners("all instances to own shards", all)
	for _, in := range f.instances {
		in.balancer.Lock()
		if code := in.process().Stop(t, syscall.SIGTERM); code != 0 {
			t.Errorf("exit code %d, want 0: %s", code, in.process())
		}
		awaitOwners("the others to take over", func(other *instance) bool { return other != in })
		rejoin(in)
	}
	graceful := requests.Load()
	victim := f.instances[0]
	victim.balancer.Lock()
	victim.process().Kill()
	rejoin(victim)
	stop()

	f.awaitLine(`report .*`)
	runs := map[string]bool{}
	for _, l := range f.printed(`report (\d+ attempt \d+) .*`) {
		if runs[l.groups[1]] {
			t.Errorf("report %s has run twice", l.groups[1])
		}
		runs[l.groups[1]] = true
	}
	t.Logf("%d of %d requests failed, %d were sent before the kill; %d reports", failed.Load(), requests.Load(), graceful, len(runs))
}

// A report or a mail is retried when its instance is killed in the middle of
// it. A mail that crashes every instance becomes a dead letter.
func TestJobsAreRetriedAfterKill(t *testing.T) {
	testsize.SkipByDefault(t, "it starts several processes")
	t.Parallel()
	f := startFleet(t, 3, true)
	kill := func(in *instance) {
		in.process().Kill()
		f.start(in)
		f.awaitPage(in, "/zk/readyz", "")
	}
	first := f.awaitLine(`report (\d+) attempt 1 token (\d+)`)
	kill(first.by)
	again := f.awaitLine(`report ` + first.groups[1] + ` attempt [23] token (\d+)`)
	before, _ := strconv.ParseInt(first.groups[2], 10, 64)
	if after, _ := strconv.ParseInt(again.groups[1], 10, 64); after <= before {
		t.Errorf("token %d after %d, want a greater one", after, before)
	}
	f.awaitLine(`mail to ops@example.com attempt \d+`)

	f.await("the mail to be queued", func() bool { // order keys work once the leader has heard from all members
		_, err := f.call(f.instances[0], "POST", "/mail?to=slow@example.com&key=slow", "")
		return err == nil
	})
	kill(f.awaitLine(`mail to slow@example.com attempt 1`).by)
	f.awaitLine(`mail to slow@example.com attempt [23]`)

	f.await("the poison to be queued", func() bool { // it may crash the instance before the response
		f.restartExited()
		_, err := f.call(f.instances[0], "POST", "/mail?to=poison&key=once", "")
		return err == nil
	})
	f.await("a dead letter", func() bool {
		f.restartExited()
		answer, err := f.call(f.instances[0], "GET", "/zk/api/v1/queues/service/mail-dead", "")
		return err == nil && strings.Contains(answer, "poison")
	})
	// An attempt is counted before it starts, so another crash can use one up.
	if n := len(f.printed(`mail to poison attempt \d+`)); n < 1 || n > 3 {
		t.Errorf("the poison has crashed %d instances, want 1 to 3", n)
	}
}

// The same program runs standalone, with all its features.
func TestServiceRunsStandalone(t *testing.T) {
	needsSIGTERM(t)
	t.Parallel()
	f := startFleet(t, 1, false)
	in := f.instances[0]
	f.mustCall(in, "PUT", "/settings", `{"Greeting": "Hi", "Shards": 1}`)
	f.awaitPage(in, "/hello?user=ada", "^Hi, ada, from shard-0 ")
	f.awaitPage(in, "/hello?user=bob", `^Hi, bob, from shard-0 \(visit ([2-9]|\d\d+)\)`)
	if _, err := f.call(in, "PUT", "/settings", `{"Greeting": "Bad", "Shards": 0}`); !strings.Contains(fmt.Sprint(err), "400") {
		t.Errorf("invalid settings: %v, want status 400", err)
	}
	f.mustCall(in, "PUT", "/zk/api/v1/znodes/service/settings", `{"Greeting": "Bad", "Shards": 0}`)
	f.await("a warning", func() bool { return strings.Contains(in.process().Stderr(), "keeping the last good one") })
	if answer := f.mustCall(in, "GET", "/hello?user=ada", ""); !strings.HasPrefix(answer, "Hi, ") {
		t.Errorf("with invalid settings stored: %s; want it to begin with \"Hi, \"", answer)
	}

	for _, want := range []string{"queued: true\n", "queued: false\n"} {
		if got := f.mustCall(in, "POST", "/mail?to=ada@example.com&key=ada", ""); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	f.awaitPage(in, "/mail/ada", "(?s)^status: done.*result: sent to ada@example.com")
	f.mustCall(in, "POST", "/mail?to=nobody&key=bad", "")
	f.awaitPage(in, "/mail/bad", "(?s)^status: failed.*is not an address")
	if n := len(f.printed(`mail to nobody attempt \d+`)); n > 1 {
		t.Errorf("a bad address was tried %d times, want at most 1", n)
	}
	f.mustCall(in, "POST", "/mail?to=slow@example.com&key=slow", "")
	f.awaitPage(in, "/mail/slow", "^status: running")
	f.mustCall(in, "DELETE", "/mail/slow", "")
	f.awaitPage(in, "/mail/slow", "^status: canceled")
	f.mustCall(in, "POST", "/zk/api/v1/run/service/report", "")
	f.awaitPage(in, "/zk/metrics", `zk_cron_duration_seconds_count\{[^}]*"/service/report"[^}]*\} [1-9]`)
	f.awaitPage(in, "/zk/metrics", `zk_job_duration_seconds_count\{[^}]*"/service/mail"[^}]*\} [1-9]`)
	if code := in.process().Stop(t, syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d, want 0: %s", code, in.process())
	}
}

func TestShardsAnnounceReachableAddress(t *testing.T) {
	for _, row := range [][3]string{
		{"[::]:8080", "10.0.0.7:7000", "10.0.0.7:8080"},
		{"0.0.0.0:8080", "[fd00::7]:7000", "[fd00::7]:8080"},
		{"127.0.0.1:8001", "10.0.0.7:7000", "127.0.0.1:8001"},
		{"[::]:8080", "", "[::]:8080"},
	} {
		if got := reachable(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(row[0])), row[1]); got != row[2] {
			t.Errorf("server at %s, member at %q: got %s, want %s", row[0], row[1], got, row[2])
		}
	}
}

func TestBadEnvironmentIsRefused(t *testing.T) {
	for name, value := range map[string]string{"ZK_ZONE": "", "ZK_EPHEMERAL_DIR": "yes"} {
		cmd := parseCommand(struct{}{})
		cmd.Env = append(cmd.Environ(), name+"="+value)
		if p := testproc.Start(t, cmd); p.Wait(t) == 0 || !strings.Contains(p.Stderr(), name) {
			t.Errorf("%s=%s: got %s, want a failure that names it", name, value, p)
		}
	}
}
