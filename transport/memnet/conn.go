// SPDX-License-Identifier: Apache-2.0

package memnet

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

const network = "mem"

// address is the net.Addr of a Host, which is the host's name.
type address string

// Network returns "mem".
func (a address) Network() string { return network }

// String returns the host's name.
func (a address) String() string { return string(a) }

// connection is one end of a simulated connection, and implements net.Conn. The
// network's mutex guards its fields.
type connection struct {
	host    *Host
	in, out *flow
	closed  bool
	readBy  time.Time // zero: no deadline
	writeBy time.Time
}

// failure wraps err in a *net.OpError, as package net does.
func (cn *connection) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: network, Source: cn.LocalAddr(), Addr: cn.RemoteAddr(), Err: err}
}

// Read blocks until data has arrived, and then reads it. If the other end has
// been closed, Read returns the remaining data and then io.EOF.
func (cn *connection) Read(p []byte) (int, error) {
	n := cn.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case cn.closed:
			return 0, cn.failure("read", net.ErrClosed)
		case cn.in.reset:
			return 0, cn.failure("read", syscall.ECONNRESET)
		case !cn.readBy.IsZero() && reached(cn.readBy):
			return 0, cn.failure("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		}
		var due time.Time
		if cn.in.arrivesLocked(n) {
			var k int
			k, due = cn.in.takeLocked(p)
			if k > 0 {
				return k, nil
			}
			if cn.in.ended && len(cn.in.chunks) == 0 {
				if reached(cn.in.last) {
					return 0, io.EOF
				}
				due = cn.in.last
			}
		}
		cn.waitLocked(cn.in, cn.readBy, due)
	}
}

// Write sends a copy of p. It blocks while the connection's buffer is full of
// data that the other end has not read.
func (cn *connection) Write(p []byte) (sent int, err error) {
	n := cn.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		var due time.Time
		switch {
		case cn.closed:
			return sent, cn.failure("write", net.ErrClosed)
		case cn.out.reset:
			return sent, cn.failure("write", syscall.ECONNRESET)
		case !cn.writeBy.IsZero() && reached(cn.writeBy):
			return sent, cn.failure("write", os.ErrDeadlineExceeded)
		case cn.in.ended && cn.in.arrivesLocked(n):
			// The other end has been closed. This end only finds out when the
			// close arrives, which is no earlier than the last byte that was
			// sent.
			due = cn.in.last
			if reached(due) {
				return sent, cn.failure("write", syscall.ECONNRESET)
			}
		}
		k := cn.out.sendLocked(n, p)
		sent, p = sent+k, p[k:]
		if len(p) == 0 {
			return sent, nil
		}
		cn.waitLocked(cn.out, cn.writeBy, due)
	}
}

// waitLocked blocks until the state of f changes, a fault begins or ends, or
// the earlier of deadline and due is reached. A zero time is ignored. The
// network's mutex is released during the wait.
func (cn *connection) waitLocked(f *flow, deadline, due time.Time) {
	n := cn.host.net
	moved, changed := f.moved.wait(), n.changed.wait()
	if due.IsZero() || !deadline.IsZero() && deadline.Before(due) {
		due = deadline
	}
	n.mu.Unlock()
	defer n.mu.Lock()
	if due.IsZero() {
		select {
		case <-moved:
		case <-changed:
		}
		return
	}
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	select {
	case <-moved:
	case <-changed:
	case <-timer.C:
	}
}

// Close closes this end of the connection. The other end reads the data that
// was already sent, and then gets io.EOF. Further calls do nothing.
func (cn *connection) Close() error {
	cn.host.net.mu.Lock()
	defer cn.host.net.mu.Unlock()
	delete(cn.host.connections, cn)
	cn.closeLocked()
	return nil
}

func (cn *connection) closeLocked() {
	if cn.closed {
		return
	}
	cn.closed = true
	if !cn.out.reset {
		cn.out.ended = true
		cn.out.dueLocked(cn.host.net, 0)
		cn.in.unread = true
		cn.in.discardLocked()
	}
	cn.wakeLocked()
}

// resetLocked breaks the connection at both ends, and discards the data in
// flight.
func (cn *connection) resetLocked() {
	for _, f := range [...]*flow{cn.in, cn.out} {
		f.reset = true
		f.discardLocked()
	}
	cn.wakeLocked()
}

// wakeLocked wakes the readers and writers at both ends.
func (cn *connection) wakeLocked() {
	cn.in.moved.broadcast()
	cn.out.moved.broadcast()
}

// LocalAddr returns the name of this end's host, as an address on the network
// "mem".
func (cn *connection) LocalAddr() net.Addr { return address(cn.out.from) }

// RemoteAddr returns the name of the other end's host.
func (cn *connection) RemoteAddr() net.Addr { return address(cn.out.to) }

// SetDeadline sets the read and write deadlines.
func (cn *connection) SetDeadline(t time.Time) error { return cn.setDeadlines(&t, &t) }

// SetReadDeadline sets the deadline for Read, including a Read that is already
// blocked. The zero time means no deadline.
func (cn *connection) SetReadDeadline(t time.Time) error { return cn.setDeadlines(&t, nil) }

// SetWriteDeadline sets the deadline for Write, including a Write that is
// already blocked. The zero time means no deadline.
func (cn *connection) SetWriteDeadline(t time.Time) error { return cn.setDeadlines(nil, &t) }

// setDeadlines sets the read and write deadlines. A nil argument leaves that
// deadline unchanged.
func (cn *connection) setDeadlines(read, write *time.Time) error {
	cn.host.net.mu.Lock()
	defer cn.host.net.mu.Unlock()
	if cn.closed {
		return cn.failure("set", net.ErrClosed)
	}
	if read != nil {
		cn.readBy = *read
		cn.in.moved.broadcast()
	}
	if write != nil {
		cn.writeBy = *write
		cn.out.moved.broadcast()
	}
	return nil
}

// NeedsNoGuard tells socket.Guard not to wrap this connection, because it
// already behaves like a socket.
func (cn *connection) NeedsNoGuard() {}
