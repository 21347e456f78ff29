// SPDX-License-Identifier: Apache-2.0

package memnet

import (
	"context"
	"net"
	"syscall"
)

// backlog is how many connections can wait to be accepted. Further dials are
// refused, as if a listen queue were full.
const backlog = 1024

// Host is a named endpoint of a [Network], which accepts and dials connections.
// Get one from [Network.Host]. It implements zk.Transport, and its methods are
// safe for concurrent use.
type Host struct {
	net     *Network
	name    string
	backlog chan *connection
	stop    chan struct{} // closed when the host is closed or crashes

	// The network's mutex guards the fields below.
	closed      bool
	connections map[*connection]struct{} // this host's open connection ends
}

func newHost(n *Network, name string) *Host {
	return &Host{
		net:         n,
		name:        name,
		backlog:     make(chan *connection, backlog),
		stop:        make(chan struct{}),
		connections: map[*connection]struct{}{},
	}
}

// Addr returns the host's name.
func (h *Host) Addr() string { return h.name }

// Accept waits for the next incoming connection. The only error that it returns
// is net.ErrClosed, once the host has been closed or has crashed. At most 1024
// connections can wait to be accepted, and further dials are refused.
func (h *Host) Accept() (net.Conn, error) {
	select {
	case <-h.stop:
		return nil, net.ErrClosed
	default:
	}
	select {
	case cn := <-h.backlog:
		return cn, nil
	case <-h.stop:
		return nil, net.ErrClosed
	}
}

// Dial opens a connection to the host named addr, which may be this host. It
// does not wait for the other host to call Accept. It may be called from
// several goroutines at the same time.
//
// While the link is stalled in either direction, Dial blocks until the stall
// ends or ctx is done. The error from Dial matches:
//
//   - The context's error if ctx is done.
//   - syscall.ECONNREFUSED if there is no host named addr. This error is a
//     *net.OpError, and is returned without delay.
//   - net.ErrClosed if this host has been closed or has crashed.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n := h.net
	l := link{h.name, addr}
	n.mu.Lock()
	defer n.mu.Unlock()
	rng := n.newRandLocked(l)
	lost, heals := n.losesLocked(rng), n.heals
	for {
		if h.closed {
			return nil, net.ErrClosed
		}
		if err := ctx.Err(); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Source: address(h.name), Addr: address(addr), Err: err}
		}
		healed := n.heals != heals
		if (!lost || healed) && !n.stalledLocked(h.name, addr) && !n.stalledLocked(addr, h.name) {
			break
		}
		changed := n.changed.wait()
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		case <-h.stop:
		}
		n.mu.Lock()
	}
	if cn := h.connectLocked(newFlow(l, rng), addr); cn != nil {
		return cn, nil
	}
	return nil, &net.OpError{
		Op: "dial", Net: network, Source: address(h.name), Addr: address(addr), Err: syscall.ECONNREFUSED,
	}
}

// connectLocked creates a connection to the host named addr, with out as its
// outgoing direction. It returns nil if there is no such host, or if that
// host's backlog is full.
func (h *Host) connectLocked(out *flow, addr string) *connection {
	other := h.net.hosts[addr]
	if other == nil {
		return nil
	}
	back := newFlow(link{addr, h.name}, h.net.newRandLocked(link{addr, h.name}))
	mine, theirs := &connection{host: h, out: out, in: back}, &connection{host: other, out: back, in: out}
	select {
	case other.backlog <- theirs:
	default:
		return nil
	}
	h.connections[mine], other.connections[theirs] = struct{}{}, struct{}{}
	return mine
}

// Close shuts the host down cleanly, whatever faults are in effect. Afterwards,
// using one of the host's connections returns net.ErrClosed. The peer of each
// connection can read the data that was already sent, and then gets io.EOF.
// Close does nothing if the host is already closed or has crashed, and it
// always returns nil.
func (h *Host) Close() error {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.endLocked((*connection).closeLocked)
	return nil
}

// endLocked takes the host off the network, and calls end for each of its
// connections.
func (h *Host) endLocked(end func(*connection)) {
	if h.closed {
		return
	}
	h.closed = true
	close(h.stop)
	delete(h.net.hosts, h.name)
	for cn := range h.connections {
		end(cn)
	}
	clear(h.connections)
}
