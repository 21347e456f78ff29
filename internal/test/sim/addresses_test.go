// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// addresses are the members' addresses, which change when a member moves:
// "m1/0", then "m1/1". Nothing listens at an old one.
type addresses struct {
	mu    sync.Mutex
	moves map[string]int
}

func newAddresses() *addresses { return &addresses{moves: map[string]int{}} }

// of returns the current address of member i.
func (p *addresses) of(i int) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Sprint(zktest.Name(i), "/", p.moves[zktest.Name(i)])
}

// move gives a member that is down another address.
func (p *addresses) move(i int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moves[zktest.Name(i)]++
}

// at returns the host at an address, or "" if there is none.
func (p *addresses) at(addr string) string {
	name, n, _ := strings.Cut(addr, "/")
	p.mu.Lock()
	defer p.mu.Unlock()
	if n != strconv.Itoa(p.moves[name]) {
		return ""
	}
	return name
}

func (p *addresses) configure(i int, cfg *zk.Config) {
	cfg.Advertise = p.of(i)
	cfg.Transport = addressedTransport{cfg.Transport, p}
}

// addressedTransport is a transport that knows where the hosts are.
type addressedTransport struct {
	zk.Transport
	places *addresses
}

func (t addressedTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host := t.places.at(addr)
	if host == "" {
		return nil, &net.OpError{Op: "dial", Net: "mem", Err: syscall.ECONNREFUSED}
	}
	return t.Transport.Dial(ctx, host)
}
