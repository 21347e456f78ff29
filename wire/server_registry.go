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

// registry tracks a server's listeners and connections, and enforces the limits
// on the number of connections. Each admitted connection holds a slot, which
// counts towards those limits.
type registry struct {
	mu         sync.Mutex // guards the fields below
	closing    bool
	listeners  map[net.Listener]port
	conns      map[*conn]struct{}
	slots      int                // the number of admitted connections
	refusals   int                // connections over the limits that are currently being rejected
	perAddress map[netip.Addr]int // the number of admitted connections from each IP address
	drained    chan struct{}      // closed when the last slot is released; nil until stop
}

func newRegistry() *registry {
	return &registry{
		listeners: map[net.Listener]port{}, conns: map[*conn]struct{}{}, perAddress: map[netip.Addr]int{},
	}
}

// addListener registers the listener l, and then runs the given callback. If
// the registry's stop method has already been called, addListener does neither
// and returns false. The callback runs with r.mu held, so stop cannot return
// before the callback does. The callback may therefore start goroutines that
// Server.Close has to wait for.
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

// portOf returns the TCP port number of a listener that accepts connections of
// the kind p (plain or TLS), or -1 if there is no such listener.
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

// clientAddr returns the address at which clients can reach this server, or ""
// if it cannot be determined. Its argument is the address of the server's
// member, as the other members dial it.
func (r *registry) clientAddr(member string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return reachable(member, r.listeners)
}

// reachable returns an address that clients can dial to reach one of the
// listeners, or "" if there is none. It prefers a listener that accepts
// connections without TLS. A listener that is bound to all interfaces has no
// host to dial. In that case, reachable uses the host of the first argument,
// which is the address at which other members dial this member.
func reachable(member string, listeners map[net.Listener]port) string {
	host, _, err := net.SplitHostPort(member)
	if err != nil { // The member has no address, or uses a custom Transport.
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
		return "" // The member's address is IPv6, but the listener accepts only IPv4.
	}
	return net.JoinHostPort(host, strconv.Itoa(at.Port))
}

// acquireSlot counts a new connection from addr towards the connection limits.
// It fails if the connection would exceed a limit, or if the server is
// stopping.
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

// startRefusal starts a goroutine that rejects a connection that is over the
// limits. The goroutine calls the refuse function, and is tracked by the given
// WaitGroup. startRefusal does nothing and returns false if the server is
// stopping, or if maxRefusals such goroutines are already running.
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

// releaseSlot undoes acquireSlot. If the server is stopping and this was the
// last connection, it also wakes Shutdown.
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

// count returns the number of admitted connections.
func (r *registry) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.slots
}

// addConn registers the connection c, and adds one to the given WaitGroup. If
// the registry's stop method has already been called, addConn does neither and
// returns false. Holding r.mu guarantees that the WaitGroup is incremented
// before Server.Close begins to wait on it.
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

// stop closes the listeners and makes the registry reject further connections.
// It returns a channel that is closed once all existing connections have ended.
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

// onceListener wraps a listener so that it is closed only once, even though
// both Server.Serve and registry.stop call Close.
type onceListener struct {
	net.Listener
	once sync.Once
	err  error
}

func (l *onceListener) Close() error {
	l.once.Do(func() { l.err = l.Listener.Close() })
	return l.err
}
