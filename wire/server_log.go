// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// throttledLog logs warnings about clients, such as protocol violations. It
// writes at most a few lines per second, so that a client cannot flood the log.
type throttledLog struct {
	log *slog.Logger

	mu      sync.Mutex // guards the fields below
	since   time.Time  // when the current second began
	lines   int        // the number of warnings in the current second
	dropped int64      // warnings that were suppressed since the last one that was logged
}

const linesPerSecond = 5

// warn logs the message what about the client at the address from. It drops the
// message if linesPerSecond messages have already been logged in the current
// second.
func (n *throttledLog) warn(what string, from netip.Addr) {
	n.mu.Lock()
	if now := time.Now(); now.Sub(n.since) > time.Second {
		n.since, n.lines = now, 0
	}
	n.lines++
	if n.lines > linesPerSecond {
		n.dropped++
		n.mu.Unlock()
		return
	}
	dropped := n.dropped
	n.dropped = 0
	n.mu.Unlock()
	attrs := []any{"client", from}
	if dropped > 0 {
		attrs = append(attrs, "more", dropped)
	}
	n.log.Warn(what, attrs...)
}

// describeViolation returns the log message for a request whose failure makes
// the server close the connection.
func describeViolation(r *request, code zk.Code) string {
	return fmt.Sprintf("request of type %d: %v", r.op, zooKeeperCode(code))
}

// describeStandIn returns the log message for a rejected request whose error
// code was replaced with an older one for compatibility (see ErrorCodes). The
// client does not learn the real reason, so the message includes it.
func describeStandIn(r *request, why *zkproto.Refusal) string {
	return fmt.Sprintf("request of type %d refused with code %d: %v", r.op, r.visible(why.Code),
		strings.TrimSuffix(why.Code.Error()+": "+why.Reason, ": "))
}

// logLastRecentCode logs a hint for the operator if the connection has ended
// directly after the server sent an error code that older clients do not know.
// Such clients hang or crash on these codes, without reporting why.
func (c *conn) logLastRecentCode() {
	if code := c.lastRecentCode.Load(); code != 0 {
		const what = "the connection ended right after code %d (%v): if the client is an older kazoo or " +
			"node-zookeeper-client, set ErrorCodes to OldCodes (--error-codes old)"
		c.srv.clientLog.warn(fmt.Sprintf(what, code, zk.Code(code)), c.addr)
	}
}

// recoverPanic is deferred by a connection's goroutines. It logs a panic and
// closes that connection, so that the process and the other connections keep
// running.
func (c *conn) recoverPanic() {
	if p := recover(); p != nil {
		c.srv.stats.panics.Add(1)
		c.srv.log.Error("panic", "client", c.addr, "panic", p, "stack", string(debug.Stack()))
		c.end(errFinished)
	}
}

// logViolation counts and logs a protocol violation by the client. The caller
// must close the connection.
func (c *conn) logViolation(how string) {
	c.srv.stats.violations.Add(1)
	c.srv.clientLog.warn(how, c.addr)
}

// logNoRequest counts and logs that a client has failed to send a valid connect
// request. The caller must close the connection.
func (c *conn) logNoRequest(what string, err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.srv.stats.silent.Add(1)
	}
	c.logViolation(what + ": " + err.Error())
}

// countDisconnect is called after a connection with a session has ended. It
// updates the counters, and logs why the connection ended.
//
// A client that has sent nothing for a whole session timeout is disconnected by
// either the session's expiry or the read deadline, whichever comes first. Both
// cases count as a protocol violation (WP-17, SS-10).
func (c *conn) countDisconnect(why error) {
	if !c.leaving.Load() {
		c.srv.stats.dropped.Add(1)
	}
	switch {
	case why == errSlow:
		c.srv.stats.slow.Add(1)
		c.logViolation(why.Error())
	case why == zkproto.ErrFrameTooLarge:
		c.srv.stats.tooLong.Add(1)
		c.logViolation(why.Error())
	case why == errBadFrame:
		c.logViolation(why.Error())
	case why == errOver, errors.Is(why, os.ErrDeadlineExceeded):
		if time.Since(c.usage.lastContact()) >= c.timeout {
			c.logViolation("no request for the timeout of the session")
		}
	}
	c.srv.log.Debug("connection closed", "client", c.addr, "session", c.session.ID(), "why", why)
}
