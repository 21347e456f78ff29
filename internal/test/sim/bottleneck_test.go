// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"net"
	"os"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// bottlenecks limits what a member sends, or what it receives, as a traffic shaper
// does. Unlike with memnet's Narrow, all connections share the rate. The zero value has none.
type bottlenecks struct {
	mu      sync.Mutex // guards the fields below, and those of each bottleneckConn
	limits  map[direction]*bottleneck
	changed chan struct{} // closed at any change; nil while nobody waits
}

type direction struct {
	host    string
	inbound bool
}

type bottleneck struct {
	rate   int       // bytes a second
	buffer int       // bytes that a socket takes before its writer waits
	busy   time.Time // until when it carries earlier packets
}

// The buffers of a lean host, and of one behind a proxy.
const smallBuffer, largeBuffer = 16 << 10, 1 << 20

func (b *bottlenecks) configure(i int, cfg *zk.Config) {
	cfg.Transport = bottleneckTransport{cfg.Transport, b, zktest.Name(i)}
}

// throttle lasts until ctx is canceled.
func (b *bottlenecks) throttle(ctx context.Context, d direction, rate, buffer int) {
	b.change(func() {
		if b.limits == nil {
			b.limits = map[direction]*bottleneck{}
		}
		b.limits[d] = &bottleneck{rate: rate, buffer: buffer}
	})
	context.AfterFunc(ctx, func() { b.change(func() { delete(b.limits, d) }) })
}

func (b *bottlenecks) change(fn func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fn()
	b.wakeLocked()
}

func (b *bottlenecks) wakeLocked() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// waitLocked waits for a change, or until a time that is not zero.
func (b *bottlenecks) waitLocked(until time.Time) {
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	changed := b.changed
	b.mu.Unlock()
	defer b.mu.Lock()
	var timeout <-chan time.Time
	if !until.IsZero() {
		timeout = time.After(time.Until(until))
	}
	select {
	case <-changed:
	case <-timeout:
	}
}

type bottleneckTransport struct {
	zk.Transport
	all  *bottlenecks
	host string
}

func (t bottleneckTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return t.wrap(t.Transport.Dial(ctx, addr))
}

func (t bottleneckTransport) Accept() (net.Conn, error) { return t.wrap(t.Transport.Accept()) }

func (t bottleneckTransport) wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &bottleneckConn{Conn: c, all: t.all, from: t.host, to: c.RemoteAddr().String()}, nil
}

// bottleneckConn goes on sending what it has buffered after Close, as TCP does.
type bottleneckConn struct {
	net.Conn
	all      *bottlenecks
	from, to string

	buffered []byte // drain runs while there is any
	writeBy  time.Time
	closed   bool
}

func (s *bottleneckConn) bottleneckLocked() *bottleneck {
	if b := s.all.limits[direction{s.from, false}]; b != nil {
		return b
	}
	return s.all.limits[direction{s.to, true}]
}

func (s *bottleneckConn) Write(p []byte) (sent int, _ error) {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	for ; ; s.all.waitLocked(s.writeBy) {
		b, idle := s.bottleneckLocked(), len(s.buffered) == 0
		switch {
		case s.closed:
			return sent, net.ErrClosed
		case !s.writeBy.IsZero() && !time.Now().Before(s.writeBy):
			return sent, os.ErrDeadlineExceeded
		case b == nil && idle:
			s.Conn.SetWriteDeadline(s.writeBy)
			s.all.mu.Unlock()
			defer s.all.mu.Lock()
			n, err := s.Conn.Write(p[sent:])
			return sent + n, err
		case b != nil:
			n := min(len(p)-sent, max(b.buffer-len(s.buffered), 0))
			s.buffered, sent = append(s.buffered, p[sent:sent+n]...), sent+n
			if idle && n > 0 {
				s.Conn.SetWriteDeadline(time.Time{})
				go s.drain()
			}
		}
		if sent == len(p) {
			return sent, nil
		}
	}
}

// drain has one packet at a time in the bottleneck, so connections get equal shares.
func (s *bottleneckConn) drain() {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	for len(s.buffered) > 0 {
		packet := s.buffered
		if b := s.bottleneckLocked(); b != nil {
			packet = packet[:min(len(packet), max(1400, b.rate/100))]
			takes := max(time.Until(b.busy), 0) + time.Duration(len(packet))*time.Second/time.Duration(b.rate)
			b.busy = time.Now().Add(takes)
			for due := b.busy; time.Now().Before(due) && s.bottleneckLocked() == b; {
				s.all.waitLocked(due)
			}
		}
		s.all.mu.Unlock()
		_, err := s.Conn.Write(packet)
		s.all.mu.Lock()
		s.buffered = s.buffered[len(packet):]
		if err != nil {
			s.buffered, s.closed = nil, true
		}
		s.all.wakeLocked()
	}
	if s.closed {
		s.Conn.Close()
	}
}

func (s *bottleneckConn) SetWriteDeadline(t time.Time) (err error) {
	s.all.change(func() {
		s.writeBy = t
		if len(s.buffered) == 0 {
			err = s.Conn.SetWriteDeadline(t)
		}
	})
	return err
}

func (s *bottleneckConn) SetReadDeadline(t time.Time) error {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	if s.closed {
		return net.ErrClosed
	}
	return s.Conn.SetReadDeadline(t)
}

func (s *bottleneckConn) SetDeadline(t time.Time) error {
	s.SetWriteDeadline(t)
	return s.SetReadDeadline(t)
}

func (s *bottleneckConn) Close() (err error) {
	s.all.change(func() {
		s.closed = true
		if len(s.buffered) == 0 {
			err = s.Conn.Close()
		} else {
			err = s.Conn.SetReadDeadline(time.Now())
		}
	})
	return err
}

// NeedsNoGuard tells socket.Guard that this connection behaves like a socket.
func (s *bottleneckConn) NeedsNoGuard() {}
