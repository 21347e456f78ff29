// SPDX-License-Identifier: Apache-2.0

package namespaces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/sim/namespaces/netns"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
)

const subnet, gateway = "127.80.0.0/24", "127.80.0.1"

// namespace is a network namespace that ends with its test.
type namespace struct {
	netns.Namespace
	t *testing.T
}

func newNamespace(t *testing.T) namespace {
	made, err := netns.New()
	if err != nil {
		testkit.Need(t, fmt.Errorf("cannot make a network namespace: %w", err))
	}
	t.Cleanup(made.Close)
	ns := namespace{made, t}
	// The kernel then routes the rest of 127/8 as any other addresses.
	ns.run(`ip link set lo up; ip route del local 127.0.0.0/8 table local
		echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet`)
	return ns
}

// run returns the output of a shell script.
func (ns namespace) run(format string, args ...any) string {
	ns.t.Helper()
	return testproc.Output(ns.t, ns.Script(format, args...))
}

// network is a router with a firewall, and a DNS. Packets to an address that no pod
// has vanish.
type network struct {
	namespace
	zone  string
	links int
}

func newNetwork(t *testing.T) *network {
	testsize.LongOnly(t, "it runs processes in real time")
	if os.Geteuid() != 0 {
		testkit.Need(t, errors.New("network namespaces need root"))
	}
	for _, program := range []string{"ip", "ss", "nft", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			testkit.Need(t, fmt.Errorf("%w: run internal/test/e2e/install", err))
		}
	}
	t.Parallel()
	n := &network{namespace: newNamespace(t), zone: t.TempDir()}
	n.run(`echo 1 >/proc/sys/net/ipv4/ip_forward; ip route add blackhole %s
		nft 'table ip firewall { chain rules { type filter hook forward priority 0; }; }'`, subnet)
	return n
}

// filter adds a rule to the firewall.
func (n *network) filter(format string, args ...any) {
	n.t.Helper()
	n.run("nft 'add rule ip firewall rules %s'", fmt.Sprintf(format, args...))
}

func (n *network) heal() { n.run("nft flush chain ip firewall rules") }

// pod is a member or a client, and its namespace.
type pod struct {
	namespace
	*testproc.Process
	settings settings
	ip, link string
}

// plug gives p a new namespace, with the address ip or, for "", a new one.
func (n *network) plug(p *pod, ip string) *pod {
	n.links++
	p.namespace, p.ip, p.link = newNamespace(n.t), ip, fmt.Sprint("pod", n.links)
	if ip == "" {
		p.ip = fmt.Sprint("127.80.0.", 1+n.links)
	}
	// Without segmentation offload the firewall sees the packets that a wire would carry.
	n.run(`ip link add %[1]s gso_max_segs 1 type veth peer name eth0 gso_max_segs 1 netns %[2]d
		ip addr add %[3]s dev %[1]s scope global; ip link set %[1]s up; ip route add %[4]s dev %[1]s`,
		p.link, p.ID(), gateway, p.ip)
	p.run(`ip addr add %[1]s dev eth0 scope global; ip link set eth0 up
		ip route add %[2]s dev eth0; ip route add %[3]s via %[2]s src %[1]s`, p.ip, gateway, subnet)
	if s := p.settings; s.ID != "" {
		fresh := filepath.Join(n.zone, "fresh") // so that no lookup sees half a record
		must(n.t, os.WriteFile(fresh, []byte(p.ip), 0o600))
		must(n.t, os.Rename(fresh, filepath.Join(n.zone, s.ID+"."+s.Domain)))
	}
	return p
}

// vanish ends p as when its host loses power. The DNS keeps its address.
func (n *network) vanish(p *pod) {
	n.run("ip link del %s", p.link)
	p.Kill()
}

// install returns the members of an ensemble, without addresses or processes.
func (n *network) install(domain string, secret transport.Secret, ids ...string) (pods []*pod) {
	for _, id := range ids {
		s := settings{ID: id, Domain: domain, IDs: ids, Dir: n.t.TempDir(), Zone: n.zone, Secret: secret}
		pods = append(pods, &pod{settings: s})
	}
	return pods
}

// ensemble starts members, and returns them once all write, the leader first.
func (n *network) ensemble(secret transport.Secret, ids ...string) []*pod {
	pods := n.install("ours.test", secret, ids...)
	for _, p := range pods {
		n.plug(p, "")
	}
	for _, p := range pods {
		p.start()
	}
	write(testproc.Timeout, 0, pods...)
	leader, _, _ := strings.Cut(pods[0].ask("role"), " ")
	i := slices.Index(ids, leader)
	if i < 0 {
		n.t.Fatalf("the leader is %q, want one of %q", leader, ids)
	}
	pods[0], pods[i] = pods[i], pods[0]
	return pods
}

func (p *pod) start() { p.Process = testproc.Start(p.t, p.Enter(memberCommand(p.settings))) }

func (p *pod) tell(command string) {
	p.t.Helper()
	_, err := fmt.Fprintln(p.Stdin, command)
	must(p.t, err)
}

func (p *pod) ask(command string) string {
	p.t.Helper()
	p.tell(command)
	return p.Line(p.t)
}

func (p *pod) want(command, want string) {
	p.t.Helper()
	if got := p.ask(command); got != want {
		p.t.Errorf("%s on %s.%s: got %q, want %q", command, p.settings.ID, p.settings.Domain, got, want)
	}
}

// await waits for a condition, which must come while p runs.
func (p *pod) await(what string, ready func() bool) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), testproc.Timeout)
	defer cancel()
	if err := p.Await(ctx, ready); err != nil {
		p.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// write has all pods write at once. They must succeed within limit.
func write(limit time.Duration, size int, pods ...*pod) {
	t, began := pods[0].t, time.Now()
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	for _, p := range pods {
		p.tell(fmt.Sprint("write ", size))
	}
	for _, p := range pods {
		if got, err := p.ReadLine(ctx); got != "ok" {
			t.Fatalf("a write on %s: got %q, %v; want success within %v", p.ip, got, err, limit)
		}
	}
	t.Logf("the writes took %v of %v", time.Since(began).Round(time.Millisecond), limit)
}

func wantLocksHeld(pods ...*pod) {
	pods[0].t.Helper()
	for _, p := range pods {
		p.want("holds", "true")
	}
}
