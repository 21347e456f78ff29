// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

// holdTime is how long the members' streams outlast a stop by Serve. They normally end
// sooner, with the member. But a program may call GracefulStop again before Shutdown, and
// gRPC does not show that call.
const holdTime = 10 * time.Minute

// stopper decides when the members' streams on a server end. GracefulStop waits for every
// stream, but a member needs its streams until Shutdown, which a program calls afterwards.
// So Serve leaves GracefulStop running, and waits only for the callers' connections.
type stopper struct {
	server *grpc.Server
	held   atomic.Bool // Serve stops the server, and does not wait for the streams

	// watchStop returns a context that ends when the streams must end.
	watchStop func() context.Context

	mu       sync.Mutex // guards the fields below
	stopping bool       // the server takes no more connections
	conns    map[net.Conn]struct{}
	streams  map[string]int // how many are open, by remote address
	changed  chan struct{}  // closed and replaced at each change
}

func newStopper(server *grpc.Server) *stopper {
	s := &stopper{
		server: server, conns: map[net.Conn]struct{}{}, streams: map[string]int{}, changed: make(chan struct{}),
	}
	// A server shows that it stops only by closing its listeners, so it gets one more.
	// That waits for the first stream, because no service can be registered after a Serve.
	s.watchStop = sync.OnceValue(func() context.Context {
		l := newListener(serviceName)
		ctx, end := context.WithCancel(context.Background())
		go func() {
			defer end()
			server.Serve(l) // it returns when the server has stopped
		}()
		context.AfterFunc(l.life, func() {
			defer end()
			wait := drainTime
			if s.held.Load() {
				wait = holdTime
			}
			s.change(func() { s.stopping = true })
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
		})
		return ctx
	})
	return s
}

// stopperOf returns that of the server's Port, or nil.
func stopperOf(server *grpc.Server) *stopper {
	s, _ := server.GetServiceInfo()[serviceName].Metadata.(*stopper)
	return s
}

func (s *stopper) change(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
	close(s.changed)
	s.changed = make(chan struct{})
}

// addStream counts a member's stream until remove is called.
func (s *stopper) addStream(from net.Addr) (remove func()) {
	key := addrKey(from)
	s.change(func() { s.streams[key]++ })
	return func() {
		s.change(func() {
			s.streams[key]--
			if s.streams[key] == 0 {
				delete(s.streams, key)
			}
		})
	}
}

// stop begins a graceful stop, and reports whether that has ended. It returns earlier if only
// the members' connections are left. gRPC closes a caller's connection after its last call.
func (s *stopper) stop() (ended bool) {
	s.held.Store(true)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.server.GracefulStop()
	}()
	for {
		yes, changed := s.onlyMembersLeft()
		if yes {
			return false
		}
		select {
		case <-changed:
		case <-stopped:
			return true
		}
	}
}

// onlyMembersLeft also returns a channel that is closed when the answer may have changed.
func (s *stopper) onlyMembersLeft() (bool, <-chan struct{}) {
	s.mu.Lock()
	stopping, changed := s.stopping, s.changed
	conns, streams := slices.Collect(maps.Keys(s.conns)), maps.Clone(s.streams)
	s.mu.Unlock()
	if !stopping || len(streams) == 0 {
		return false, changed
	}
	for _, c := range conns {
		key := addrKey(c.RemoteAddr()) // it may wait for a proxy's header, so not under the lock
		if streams[key] == 0 {
			return false, changed
		}
		streams[key]-- // connections in memory all have one address
	}
	return true, changed
}

func addrKey(addr net.Addr) string {
	if addr == nil {
		return ""
	}
	return addr.String()
}

// watchedListener tells a stopper which of its connections are open.
type watchedListener struct {
	net.Listener
	stopper *stopper
}

func (l watchedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	watched := &watchedConn{c, l.stopper}
	l.stopper.change(func() { l.stopper.conns[watched] = struct{}{} })
	return watched, nil
}

type watchedConn struct {
	net.Conn
	stopper *stopper
}

func (c *watchedConn) Close() error {
	defer c.stopper.change(func() { delete(c.stopper.conns, c) })
	return c.Conn.Close()
}
