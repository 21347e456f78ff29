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

// address is a host's name.
type address string

// Network returns "mem".
func (a address) Network() string { return network }

// String returns the host's name.
func (a address) String() string { return string(a) }

// connection is the net.Conn at one of the two ends. The network's mutex guards it.
type connection struct {
	host    *Host
	in, out *flow
	closed  bool
	readBy  time.Time // zero: no deadline
	writeBy time.Time
}

// failure returns err as package net would.
func (cn *connection) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: network, Source: cn.LocalAddr(), Addr: cn.RemoteAddr(), Err: err}
}

// Read reads what has arrived, and waits until something has. After what the
// other end has sent before it was closed it returns io.EOF.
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

// Write sends a copy of p. It waits while the other end has too much to read.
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
			// That the other end was closed is known here once its last byte could be.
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

// waitLocked waits until something has moved in f, a fault has begun or ended,
// or the earlier of two times is there; zero is never. The mutex is released
// meanwhile.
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

// Close ends the connection: the other end reads what was sent, then io.EOF.
// Closing again does nothing.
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

// resetLocked breaks the connection at both ends. What was under way is gone.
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

// LocalAddr returns this end's host: its name, on the network "mem".
func (cn *connection) LocalAddr() net.Addr { return address(cn.out.from) }

// RemoteAddr returns the other end's host.
func (cn *connection) RemoteAddr() net.Addr { return address(cn.out.to) }

// SetDeadline sets both deadlines.
func (cn *connection) SetDeadline(t time.Time) error { return cn.setDeadlines(&t, &t) }

// SetReadDeadline bounds Read, also one that waits. Zero is no bound.
func (cn *connection) SetReadDeadline(t time.Time) error { return cn.setDeadlines(&t, nil) }

// SetWriteDeadline bounds Write, also one that waits. Zero is no bound.
func (cn *connection) SetWriteDeadline(t time.Time) error { return cn.setDeadlines(nil, &t) }

// setDeadlines sets those that are not nil.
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

// NeedsNoGuard tells socket.Guard that this connection behaves like a socket.
func (cn *connection) NeedsNoGuard() {}
