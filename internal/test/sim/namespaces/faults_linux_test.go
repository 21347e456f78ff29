// SPDX-License-Identifier: Apache-2.0

package namespaces

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/transport"
)

// A firewall drops the packets of a follower's connections, and lets new ones pass.
// The kernel must give up on them, since a call's own timeout is 10 s.
func TestMemberOutlivesForgottenConnections(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble(transport.NewSecret(), "a", "b", "c")
	for _, p := range pods[1:] { // twice, because which call meets a dead connection is chance
		var flows []string
		for line := range strings.Lines(p.run("ss -Htn state established")) {
			ends := regexp.MustCompile(`[0-9.]+`).FindAllString(line, -1)[2:] // after the lengths of the queues
			flows = append(flows, strings.Join(ends, " . "), strings.Join(slices.Concat(ends[2:], ends[:2]), " . "))
		}
		n.filter("ip saddr . tcp sport . ip daddr . tcp dport { %s } drop", strings.Join(flows, ", "))
		write(8*time.Second, 0, p)
		write(8*time.Second, 0, pods...)
	}
	wantLocksHeld(pods...)
}

// The leader's path passes heartbeats, but no packet of the link's full size.
func TestWritesPassAPathThatDropsLargePackets(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble(transport.NewSecret(), "a", "b", "c")
	n.filter("ip saddr %s ip length > 1280 drop", pods[0].ip)
	n.filter("ip daddr %s ip length > 1280 drop", pods[0].ip)
	write(5*time.Second, 4000, pods...)
	wantLocksHeld(pods...)
}

func TestLeaderThatLosesPacketsStepsDown(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble(transport.NewSecret(), "a", "b", "c")
	leader, role, began := pods[0], pods[0].ask("role"), time.Now()
	n.filter("ip saddr %s numgen random mod 100 < 12 drop", leader.ip)
	n.filter("ip daddr %s numgen random mod 100 < 12 drop", leader.ip)
	leader.await("another member leads", func() bool {
		write(10*time.Second, 0, pods[1:]...)
		return leader.ask("role") != role
	})
	t.Logf("leadership has moved after %v", time.Since(began))
	write(10*time.Second, 0, pods[1:]...)
	wantLocksHeld(pods[1:]...)
}

func TestFailoverNeedsNoDNS(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble(transport.NewSecret(), "a", "b", "c")
	must(t, os.RemoveAll(n.zone))
	pods[0].Kill()
	write(8*time.Second, 0, pods[1:]...)
	wantLocksHeld(pods[1:]...)
}

// The leader must not wait for its dial of the old address, which hangs for 5 s.
func TestFollowerReturnsOnANewAddress(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble(transport.NewSecret(), "a", "b", "c")
	leader := pods[0]
	role := leader.ask("role")
	for _, p := range pods[1:] {
		p.want("shutdown", "ok")
		n.vanish(p)
		leader.await("the leader dials the old address", func() bool {
			return leader.run("ss -Htn state syn-sent dst %s", p.ip) != ""
		})
		n.plug(p, "").start()
		write(3500*time.Millisecond, 0, p)
	}
	leader.want("role", role)
	wantLocksHeld(pods...)
}

// A member is deleted, and the DNS keeps its address. That goes to the member with
// the same id in a new ensemble, and neither ensemble has a secret.
func TestEnsemblesWithTheSameIDsStayApart(t *testing.T) {
	n := newNetwork(t)
	pods := n.ensemble("", "a", "b", "c")
	ours, gone := pods[:2], pods[2]
	n.vanish(gone)

	theirs := n.install("theirs.test", "", "a", "b", "c")
	i := slices.IndexFunc(theirs, func(p *pod) bool { return p.settings.ID == gone.settings.ID })
	theirs[0], theirs[i] = theirs[i], theirs[0]
	n.plug(theirs[0], gone.ip)
	for _, p := range theirs[1:] {
		n.plug(p, "")
	}
	n.filter("ip saddr %s tcp sport 7000 ip daddr %s tcp flags psh counter", gone.ip, ours[0].ip)
	theirs[0].start()
	theirs[0].await("it has answered our leader", func() bool {
		return !strings.Contains(n.run("nft list chain ip firewall rules"), "packets 0 ")
	})
	for _, p := range theirs[1:] {
		p.start()
	}

	write(20*time.Second, 0, slices.Concat(ours, theirs)...)
	for _, p := range slices.Concat(ours, theirs) {
		p.want("domains", p.settings.Domain)
		wantLocksHeld(p)
	}
}

// A client's connection lasts through what would end one between members. If it
// broke, wire.Dial could not tell the outcome of its write.
func TestClientsKeepTheirWritesThroughOutages(t *testing.T) {
	const outage = 5 * time.Second
	n := newNetwork(t)
	member, client := n.ensemble("", "a")[0], n.plug(&pod{}, "")
	client.Process = testproc.Start(t, client.Enter(clientCommand(member.ip+":2181")))
	write(testproc.Timeout, 0, client)
	for _, fault := range []struct {
		name       string
		begin, end func()
	}{
		{"a paused member", func() { must(t, member.Signal(syscall.SIGSTOP)) }, func() { must(t, member.Signal(syscall.SIGCONT)) }},
		{"a silent network", func() { n.filter("drop") }, n.heal},
	} {
		fault.begin()
		client.tell("write 900000") // more than the member's window
		<-time.After(outage)
		fault.end()
		if got := client.Line(t); got != "ok" {
			t.Errorf("%s: got %q, want success", fault.name, got)
		}
	}
}
