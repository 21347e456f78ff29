// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
)

// monitor implements ZooKeeper's monitoring interfaces for a Server: the
// four-letter words (plain-text commands such as srvr), the JSON commands of
// ZooKeeper's AdminServer, and the metrics. It has no pointer to the Server,
// and gets everything that it needs through its fields.
type monitor struct {
	member     *zk.Member
	version    string
	tick       time.Duration
	perAddress int             // the limit on connections per IP address; 0 means no limit
	maxTimeout time.Duration   // Limits.SessionTimeout
	allowed    map[string]bool // the four-letter words that are enabled
	began      time.Time       // when the server started

	counters   *counters // for the srst command, and for values that Stats lacks
	stats      func() Stats
	mode       func() serveMode
	conns      func() []connInfo
	resetConns func()
	portOf     func(port) int

	traceMask atomic.Int64 // read by the gtmk command and set by stmk; it has no other effect
}

// defaultTraceMask is the trace mask that ZooKeeper reports by default.
const defaultTraceMask = 306

// connInfo is a snapshot of one connection's state, for the commands that list
// connections.
type connInfo struct {
	addr       string
	secure     bool
	began      time.Time
	heard      time.Time // when the last request arrived
	interest   int       // 1 while the server reads requests from the connection, otherwise 0
	queued     int       // requests that have not been answered yet
	recv, send int64

	session  zk.SessionID // 0 before the handshake, when the fields below are meaningless
	timeout  time.Duration
	op       string // the operation of the last reply
	xid      int64  // the xid of the last reply; -1 before the first reply
	zxid     zk.Zxid
	answered time.Time
	took     time.Duration
	latency  latency
}

// sinceStart returns the time from the server's start to t, or 0 if t is zero.
// The monitor reports this value where ZooKeeper reports a reading of its
// monotonic clock.
func (m *monitor) sinceStart(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return t.Sub(m.began)
}

// DefaultVersion is the ZooKeeper version that a Server reports to monitoring
// tools if Server.Version is empty.
const DefaultVersion = "3.9.3-zk, built on 01/01/2026 00:00 GMT"

// serverState returns the member's role under the name that ZooKeeper uses for
// it, such as "leader" or "standalone".
func (m *monitor) serverState(ctx context.Context) string {
	if m.mode() == servingReadOnly {
		return "read-only"
	}
	switch m.member.Role() {
	case zk.RoleNonVoter:
		return "observer"
	case zk.RoleLeader:
		if configText(ctx, m.member) == "" {
			return "standalone"
		}
		return "leader"
	}
	return "follower"
}

// watched returns the member's watches, sorted by path and session. It omits
// watches on a znode's children (WT-39). Unless all is true, it also omits
// watches on paths that an ACL hides from unauthenticated clients (WP-67).
func (m *monitor) watched(ctx context.Context, all bool) ([]zk.WatchInfo, error) {
	list, err := m.member.Watches(ctx)
	return slices.DeleteFunc(list, func(i zk.WatchInfo) bool {
		return i.Type == zk.WatchTypeChildren || !all && !m.member.Listed(i.Path)
	}), err
}

func watchPath(i zk.WatchInfo) string { return i.Path }

func watchSession(i zk.WatchInfo) string { return i.Session.String() }

// grouped groups a list of watches. For each watch, the key function returns
// its group, such as its path or its session, and the value function returns
// the string to list in that group. grouped returns the keys in the order in
// which they first appear, and each group's strings without duplicates.
func grouped(list []zk.WatchInfo, key, value func(zk.WatchInfo) string) (keys []string, values map[string][]string) {
	values = map[string][]string{}
	for _, i := range list {
		k, v := key(i), value(i)
		if values[k] == nil {
			keys = append(keys, k)
		}
		// Comparing with the previous value is enough to skip duplicates,
		// because the list is sorted.
		if n := len(values[k]); n == 0 || values[k][n-1] != v {
			values[k] = append(values[k], v)
		}
	}
	return keys, values
}

// watchSummary counts the watching sessions, the watched paths, and the watches.
func watchSummary(list []zk.WatchInfo) (sessions, paths, total int) {
	by, _ := grouped(list, watchSession, watchPath)
	at, all := grouped(list, watchPath, watchSession)
	for _, list := range all {
		total += len(list)
	}
	return len(by), len(at), total
}
