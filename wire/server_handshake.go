// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/subject"
	"github.com/zk/zk/internal/zkproto"
)

// open handles the start of a connection. After the TLS handshake, if any, the
// client sends either a four-letter command or a connect request. open reports
// whether the client now has a ZooKeeper session, whose requests the caller
// must serve.
//
// If the client is a zk.Remote, open serves the whole connection itself, and
// returns false when the connection has ended.
func (c *conn) open() bool {
	err := c.startTLS()
	var first []byte
	if err == nil {
		first, err = c.in.peek(4)
	}
	switch {
	case err != nil:
		// Do not log a client that disconnects without sending anything. That
		// is not a protocol violation, and health checks probe the port this
		// way.
		if !errors.Is(err, io.EOF) && c.ctx.Err() == nil {
			c.logNoRequest("no request", err)
		}
		return false
	case isWord(first):
		c.serveWord(string(first))
		return false
	}
	if n := binary.BigEndian.Uint32(first); n > uint32(c.srv.limits.Frame) {
		c.logViolation("first frame is too long")
		return false
	}
	var q zkproto.ConnectRequest
	frame, err := c.in.next()
	if err == nil {
		err = q.Decode(zkproto.NewFrameDecoder(frame))
	}
	if err != nil {
		if c.ctx.Err() == nil {
			c.logNoRequest("connect request", err)
		}
		return false
	}
	c.usage.received()
	c.srv.stats.received.Add(1)
	if isUpgrade(&q) {
		c.serveUpgrade()
		return false
	}
	return c.connect(&q)
}

// connect handles the connect request q, by opening a new session or attaching
// the client's existing session (WP-13, WP-14). It reports whether the client
// now has a session.
func (c *conn) connect(q *zkproto.ConnectRequest) bool {
	s, m := c.srv, c.srv.Member
	s.stats.countConnect(q.Session)
	ctx, cancel := context.WithDeadline(c.ctx, c.until)
	defer cancel()
	now := s.state.now()
	if now == servingNothing || now == servingReadOnly && !q.ReadOnly {
		s.stats.unserved.Add(1)
		return false
	}
	if now == servingAll {
		var led context.CancelFunc
		ctx, led = s.state.withLeader(ctx)
		defer led()
	}
	cfg := zk.SessionConfig{
		// If the client requests a timeout of 0 or less, it must get the
		// member's minimum timeout (WP-12). Pass at least 1 ms, because the
		// member would interpret 0 as its default timeout.
		Timeout: max(min(time.Duration(q.Timeout)*time.Millisecond, s.limits.SessionTimeout), time.Millisecond),
		Name:    "zookeeper " + c.addr.String(), Auth: c.identities(), External: true, Events: c.receiveEvent,
		MaxWatches: s.limits.Watches,
	}
	var session *zk.Session
	err := c.checkHistory(ctx, q)
	switch {
	case err != nil:
	case now == servingReadOnly && q.Session == 0:
		session, err = m.ReadOnlySession(cfg)
	case now == servingReadOnly:
		session, err = m.AttachLocal(zk.SessionID(q.Session), q.Password, cfg)
	case q.Session == 0 && s.LocalSessions:
		session, err = m.LocalSession(cfg)
	case q.Session == 0:
		session, err = m.NewSession(ctx, cfg)
	default:
		session, err = m.Attach(ctx, zk.SessionID(q.Session), q.Password, cfg)
	}
	res := zkproto.ConnectResponse{Password: make([]byte, zkproto.PasswordSize), HasReadOnly: q.HasReadOnly}
	if err == nil {
		c.mu.Lock()
		c.session, c.listener, c.timeout = session, session.Listener(), session.Timeout()
		c.readOnly = now == servingReadOnly
		late := c.draining
		c.mu.Unlock()
		res.Timeout, res.Session = int32(c.timeout.Milliseconds()), int64(session.ID())
		res.Password = c.listener.Password()
		res.ReadOnly = c.readOnly
		c.until = time.Time{}
		if late || s.state.now() != now { // Shutdown began or the serving mode changed during the handshake.
			c.end(errNoLeader)
		}
	} else if code := zk.CodeOf(err); code == zk.ErrOtherHistory {
		res.Password = []byte(otherHistoryPassword)
	} else if code != zk.ErrSessionExpired && code != zk.ErrAuthFailed {
		return false
	}
	c.usage.connected(m.Applied())
	c.buffer()
	b := res.Append(append(c.out, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	c.out = b
	s.stats.sent.Add(1)
	if err != nil { // The response has session ID 0, which tells the client that its session has expired (WP-14).
		s.stats.refused.Add(1)
		if zk.CodeOf(err) == zk.ErrAuthFailed {
			c.logViolation("wrong password for session " + zk.SessionID(q.Session).String())
		}
		c.flush()
		c.linger()
		return false
	}
	return true // The writer goroutine will send the buffered response.
}

// identities returns the identities that a client gets from its connection
// alone, without an auth request: its IP address (DM-108), and the subject of
// its verified TLS certificate (DM-109).
func (c *conn) identities() (list []zk.Auth) {
	if c.addr.IsValid() {
		list = append(list, zk.Auth{Scheme: "ip", Cred: []byte(c.addr.String())})
	}
	for _, id := range subject.IDs(subjectOf(c.nc)) {
		list = append(list, zk.Auth{Scheme: "x509", Cred: []byte(id)})
	}
	return list
}

// prefixed wraps a connection from which some bytes have already been read. Its
// Read method returns those bytes first, and then continues with the
// connection.
type prefixed struct {
	net.Conn
	first []byte
}

func (p *prefixed) Read(b []byte) (int, error) {
	if len(p.first) > 0 {
		n := copy(b, p.first)
		p.first = p.first[n:]
		return n, nil
	}
	return p.Conn.Read(b)
}

// serveWord answers the four-letter command w, after which the connection is
// closed. Any input after the command is ignored, except for the trace mask
// that follows stmk (WP-60).
func (c *conn) serveWord(w string) {
	if w == telnetInterrupt {
		return
	}
	c.raw.SetWriteDeadline(c.until)
	if _, err := c.nc.Write([]byte(c.srv.monitor.word(c.srv.life, w, &c.in))); err == nil {
		c.linger()
	}
}
