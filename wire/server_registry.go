// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"net"
	"net/netip"
	"sync"
)

// addressOf is what connections are counted by; the zero address where there is none, as of a pipe.
func addressOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// acquireSlot counts a connection, or refuses it.
func (s *Server) acquireSlot(addr netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closing:
		return false
	case s.connections >= s.limits.Connections:
		return false
	case addr.IsValid() && s.perAddress[addr] >= s.limits.PerAddress:
		return false
	}
	s.connections++
	s.perAddress[addr]++
	return true
}

func (s *Server) releaseSlot(addr netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.connections--
	if s.perAddress[addr]--; s.perAddress[addr] == 0 {
		delete(s.perAddress, addr)
	}
	if s.connections == 0 && s.drained != nil {
		close(s.drained)
		s.drained = nil
	}
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

// listConns returns the connections there are.
func (s *Server) listConns() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		list = append(list, c)
	}
	return list
}

// stop makes Serve return and refuses connections. It returns a channel that is
// closed when there are none left.
func (s *Server) stop() <-chan struct{} {
	s.mu.Lock()
	s.closing = true
	listeners := s.listeners
	s.listeners = map[net.Listener]port{}
	if s.drained == nil {
		s.drained = make(chan struct{})
	}
	drained := s.drained
	if s.connections == 0 {
		close(drained)
		s.drained = nil
	}
	s.mu.Unlock()
	for l := range listeners {
		l.Close()
	}
	return drained
}

type onceListener struct {
	net.Listener
	once sync.Once
	err  error
}

func (l *onceListener) Close() error {
	l.once.Do(func() { l.err = l.Listener.Close() })
	return l.err
}

// portOf is the number of a port, -1 where there is none.
func (s *Server) portOf(p port) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l, kind := range s.listeners {
		if a, ok := l.Addr().(*net.TCPAddr); ok && (kind == p || kind == portBoth) {
			return a.Port
		}
	}
	return -1
}
