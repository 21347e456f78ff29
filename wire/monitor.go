// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
)

// monitor answers the four-letter words and the AdminServer's commands, and
// collects the metrics. It reaches its Server only through these fields.
type monitor struct {
	member     *zk.Member
	version    string
	tick       time.Duration
	perAddress int             // the limit on connections; 0 means none
	allowed    map[string]bool // the words that are answered
	began      time.Time       // when the server started

	counters   *counters // for srst, and for what Stats does not export
	stats      func() Stats
	mode       func() serveMode
	conns      func() []connInfo
	resetConns func()
	portOf     func(port) int

	traceMask atomic.Int64 // of the words gtmk and stmk; it has no effect
}

// defaultTraceMask is ZooKeeper's.
const defaultTraceMask = 306

// connInfo is a copy of one connection's state.
type connInfo struct {
	addr       string
	secure     bool
	began      time.Time
	heard      time.Time // when the last request arrived
	interest   int       // 1 if the server reads from it, or 0
	queued     int       // requests that wait
	recv, send int64

	session  zk.SessionID // 0 before there is one; the fields below mean nothing then
	timeout  time.Duration
	op       string // of the last answer
	xid      int64  // -1 before the first
	zxid     zk.Zxid
	answered time.Time
	took     time.Duration
	latency  latency
}

// sinceStart returns how long after the server's start t was, in place of
// ZooKeeper's monotonic clock. The zero time gives 0.
func (m *monitor) sinceStart(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return t.Sub(m.began)
}

// DefaultVersion is the version that a Server reports.
const DefaultVersion = "3.9.3-zk, built on 01/01/2026 00:00 GMT"

// serverState returns the member's role by the name that ZooKeeper has for it.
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

// watched lists the member's watches, sorted by path and session. It leaves out
// watches on children (WT-39). Unless all is set, it also leaves out the paths
// that an ACL hides (WP-67).
func (m *monitor) watched(ctx context.Context, all bool) ([]zk.WatchInfo, error) {
	list, err := m.member.Watches(ctx)
	return slices.DeleteFunc(list, func(i zk.WatchInfo) bool {
		return i.Type == zk.WatchTypeChildren || !all && !m.member.Listed(i.Path)
	}), err
}

func watchPath(i zk.WatchInfo) string { return i.Path }

func watchSession(i zk.WatchInfo) string { return i.Session.String() }

// grouped groups the watches by key. It returns the keys in the order in which
// they first appear, and the distinct values of each.
func grouped(list []zk.WatchInfo, key, value func(zk.WatchInfo) string) (keys []string, values map[string][]string) {
	values = map[string][]string{}
	for _, i := range list {
		k, v := key(i), value(i)
		if values[k] == nil {
			keys = append(keys, k)
		}
		// The list is sorted, so a repeated value follows its twin.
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
