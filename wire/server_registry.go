// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// registry has a server's listeners and connections, and enforces the limits on
// their number.
type registry struct {
	mu         sync.Mutex // guards the fields below
	closing    bool
	listeners  map[net.Listener]port
	conns      map[*conn]struct{}
	slots      int                // connections that count towards the limits
	refusals   int                // connections beyond the limits that are being refused
	perAddress map[netip.Addr]int // the slots of each address
	drained    chan struct{}      // closed when the last slot is released; nil until stop
}

func newRegistry() *registry {
	return &registry{
		listeners: map[net.Listener]port{}, conns: map[*conn]struct{}{}, perAddress: map[netip.Addr]int{},
	}
}

// addListener reports false after stop. Otherwise it calls added before stop can
// return, so that added may start work for which Close waits.
func (r *registry) addListener(l net.Listener, p port, added func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing {
		return false
	}
	r.listeners[l] = p
	added()
	return true
}

func (r *registry) removeListener(l net.Listener) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.listeners, l)
}

// portOf returns the number of a TCP port of the kind p, or -1 if there is
// none.
func (r *registry) portOf(p port) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l, kind := range r.listeners {
		if a, ok := l.Addr().(*net.TCPAddr); ok && (kind == p || kind == portBoth) {
			return a.Port
		}
	}
	return -1
}

// clientAddr is where clients reach the member that has the given address.
func (r *registry) clientAddr(member string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return reachable(member, r.listeners)
}

// reachable returns the address at which clients reach one of the listeners, or
// "" if they cannot. It prefers a port without TLS. For a port on all
// interfaces it takes the host from member, the address that other members
// dial.
func reachable(member string, listeners map[net.Listener]port) string {
	host, _, err := net.SplitHostPort(member)
	if err != nil { // the member has no address, or a custom Transport
		return ""
	}
	var at *net.TCPAddr
	plain := false
	for l, kind := range listeners {
		if a, ok := l.Addr().(*net.TCPAddr); ok && (at == nil || !plain && kind != portTLS) {
			at, plain = a, kind != portTLS
		}
	}
	if at == nil {
		return ""
	}
	if !at.IP.IsUnspecified() {
		host = at.IP.String()
	} else if at.IP.To4() != nil && strings.Contains(host, ":") {
		return "" // members dial IPv6, and the port listens on IPv4 alone
	}
	return net.JoinHostPort(host, strconv.Itoa(at.Port))
}

// acquireSlot counts a connection, or says why it is refused.
func (r *registry) acquireSlot(addr netip.Addr, limits *Limits) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closing:
		return errShutdown
	case r.slots >= limits.Connections:
		return fmt.Errorf("too many connections: the server's Limits.Connections is %d", limits.Connections)
	case addr.IsValid() && r.perAddress[addr] >= limits.PerAddress:
		return fmt.Errorf("too many connections from %v: the server's Limits.PerAddress is %d", addr, limits.PerAddress)
	}
	r.slots++
	r.perAddress[addr]++
	return nil
}

// startRefusal runs refuse on a goroutine of work. It reports false instead
// after stop, or if maxRefusals are running.
func (r *registry) startRefusal(work *sync.WaitGroup, refuse func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing || r.refusals >= maxRefusals {
		return false
	}
	r.refusals++
	work.Go(func() {
		refuse()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.refusals--
	})
	return true
}

// releaseSlot undoes acquireSlot. The last one after stop ends the wait of
// Shutdown.
func (r *registry) releaseSlot(addr netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slots--
	r.perAddress[addr]--
	if r.perAddress[addr] == 0 {
		delete(r.perAddress, addr)
	}
	if r.slots == 0 && r.drained != nil {
		close(r.drained)
		r.drained = nil
	}
}

// count returns how many connections hold a slot.
func (r *registry) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.slots
}

// addConn reports false after stop. Otherwise it adds one to work before stop
// can return, and so before Close waits.
func (r *registry) addConn(c *conn, work *sync.WaitGroup) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing {
		return false
	}
	r.conns[c] = struct{}{}
	work.Add(1)
	return true
}

func (r *registry) removeConn(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.conns, c)
}

// listConns returns the current connections.
func (r *registry) listConns() []*conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(make([]*conn, 0, len(r.conns)), maps.Keys(r.conns))
}

// describeConns returns the state of each connection.
func (r *registry) describeConns() []connInfo {
	conns := r.listConns()
	list := make([]connInfo, len(conns))
	for i, c := range conns {
		list[i] = c.info()
	}
	return list
}

// resetUsage clears the counters of each connection.
func (r *registry) resetUsage() {
	for _, c := range r.listConns() {
		c.usage.reset()
	}
}

func (r *registry) endConns(why error) {
	for _, c := range r.listConns() {
		c.end(why)
	}
}

func (r *registry) isClosing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closing
}

// stop closes the listeners and refuses further connections. It returns a
// channel that is closed when no connection is left.
func (r *registry) stop() <-chan struct{} {
	r.mu.Lock()
	r.closing = true
	listeners := r.listeners
	r.listeners = map[net.Listener]port{}
	if r.drained == nil {
		r.drained = make(chan struct{})
	}
	drained := r.drained
	if r.slots == 0 {
		close(drained)
		r.drained = nil
	}
	r.mu.Unlock()
	for l := range listeners {
		l.Close()
	}
	return drained
}

// addressOf returns the client's IP address, for Limits.PerAddress. It is zero
// for a connection that is not TCP, such as a pipe.
func addressOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// onceListener closes its listener only once, although both Serve and stop call
// Close.
type onceListener struct {
	net.Listener
	once sync.Once
	err  error
}

func (l *onceListener) Close() error {
	l.once.Do(func() { l.err = l.Listener.Close() })
	return l.err
}
