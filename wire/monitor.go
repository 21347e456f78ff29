// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"slices"

	"github.com/zk/zk"
)

// DefaultVersion is the version that a Server tells.
const DefaultVersion = "3.9.3-zk, built on 01/01/2026 00:00 GMT"

func (s *Server) version() string {
	if s.Version == "" {
		return DefaultVersion
	}
	return s.Version
}

// serverState is the member's part, in ZooKeeper's words.
func (s *Server) serverState(ctx context.Context) string {
	if s.state.now() == servingReadOnly {
		return "read-only"
	}
	switch s.Member.Role() {
	case zk.RoleNonVoter:
		return "observer"
	case zk.RoleLeader:
		if s.configText(ctx) == "" {
			return "standalone"
		}
		return "leader"
	}
	return "follower"
}

// watched lists the watches on znodes, not on their children (WT-39), by path
// and session; all of them, or those on paths that everybody can find (WP-67).
func (s *Server) watched(ctx context.Context, all bool) ([]zk.WatchInfo, error) {
	list, err := s.Member.Watches(ctx)
	return slices.DeleteFunc(list, func(i zk.WatchInfo) bool {
		return i.Type == zk.WatchTypeChildren || !all && !s.Member.Listed(i.Path)
	}), err
}

func watchPath(i zk.WatchInfo) string { return i.Path }

func watchSession(i zk.WatchInfo) string { return i.Session.String() }

// grouped puts together what the watches of one key have, each once.
func grouped(list []zk.WatchInfo, key, value func(zk.WatchInfo) string) (keys []string, values map[string][]string) {
	values = map[string][]string{}
	for _, i := range list {
		k, v := key(i), value(i)
		if values[k] == nil {
			keys = append(keys, k)
		}
		if n := len(values[k]); n == 0 || values[k][n-1] != v { // the list is sorted by path and session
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
