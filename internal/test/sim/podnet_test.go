// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// podNetwork gives the pods of a fleet their addresses, and makes dials behave
// as they do on the fleet's platform. Below it, each pod is still the memnet
// host of its slot, so a fault follows a pod to its new address.
type podNetwork struct {
	platform  platform
	roundTrip time.Duration

	mu      sync.Mutex
	current map[int]string // the latest address of each slot
	byAddr  map[string]podEndpoint
	dialed  map[[2]string]bool // from and to which addresses there has been a connection
}

// podEndpoint is what a dial finds at an address.
type podEndpoint struct {
	slot    int
	closed  bool // nothing listens there
	deleted bool // no pod has the address
}

func newPodNetwork(on platform, roundTrip time.Duration) *podNetwork {
	return &podNetwork{
		platform: on, roundTrip: roundTrip,
		current: map[int]string{}, byAddr: map[string]podEndpoint{}, dialed: map[[2]string]bool{},
	}
}

// listen gives an address to the pod that is about to start in a slot.
func (n *podNetwork) listen(slot int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	addr, returns := n.current[slot]
	if !returns {
		addr = zktest.Name(slot)
	} else if n.platform.newAddresses && n.byAddr[addr].deleted {
		addr = fmt.Sprint(zktest.Name(slot), "-", len(n.byAddr))
	}
	n.current[slot], n.byAddr[addr] = addr, podEndpoint{slot: slot}
}

// closeListener makes a pod refuse dials. Its open connections keep working.
func (n *podNetwork) closeListener(slot int) { n.set(podEndpoint{slot: slot, closed: true}) }

// release takes a deleted pod's address away.
func (n *podNetwork) release(slot int) { n.set(podEndpoint{slot: slot, closed: true, deleted: true}) }

func (n *podNetwork) set(e podEndpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.byAddr[n.current[e.slot]] = e
}

func (n *podNetwork) addrOf(slot int) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current[slot]
}

func (n *podNetwork) at(addr string) (e podEndpoint, known bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, known = n.byAddr[addr]
	return e, known
}

// haveMet reports whether there has ever been a connection between two addresses.
func (n *podNetwork) haveMet(a, b string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dialed[[2]string{a, b}] || n.dialed[[2]string{b, a}]
}

// attach connects the member that is about to open in a slot to the network.
func (n *podNetwork) attach(slot int, cfg *zk.Config) {
	if n.platform != (platform{}) {
		cfg.Advertise = n.addrOf(slot)
		cfg.Transport = podTransport{cfg.Transport, n, cfg.Advertise}
	}
}

type podTransport struct {
	zk.Transport
	network *podNetwork
	addr    string
}

func (t podTransport) Addr() string { return t.addr }

func (t podTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n := t.network
	failure := func(err error) error { return &net.OpError{Op: "dial", Net: "mem", Err: err} }
	var oneWay time.Duration
	if n.platform.dialTrips > 0 && addr != t.addr {
		oneWay = n.roundTrip / 2
	}
	if !sleep(ctx, oneWay) {
		return nil, failure(ctx.Err())
	}
	to, known := n.at(addr)
	if !known {
		return t.Transport.Dial(ctx, addr)
	}
	for ; to.deleted && n.platform.dropsPackets; to, _ = n.at(addr) {
		if !sleep(ctx, time.Second) { // the kernel sends the SYN again
			return nil, failure(ctx.Err())
		}
	}
	// Dial even a closed listener, because a refusal cannot cross a partition.
	conn, err := t.Transport.Dial(ctx, zktest.Name(to.slot))
	if to, _ = n.at(addr); err == nil && to.closed {
		conn.Close()
		err = failure(syscall.ECONNREFUSED)
	}
	if err != nil {
		sleep(ctx, oneWay)
		return nil, err
	}
	if !sleep(ctx, oneWay*time.Duration(2*n.platform.dialTrips-1)) {
		conn.Close()
		return nil, failure(ctx.Err())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dialed[[2]string{t.addr, addr}] = true
	return conn, nil
}
