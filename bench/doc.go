// SPDX-License-Identifier: Apache-2.0

// Package bench measures zk with fsync on. In the same run it measures what zk
// is built on (raft with an empty state machine, and the disk) and what it
// replaces (ZooKeeper with Curator and kazoo, and etcd). Absolute figures do not
// carry over to another machine; the ratios within one run do.
//
//	cd bench && go test -run '^$' -bench 'Writes|Raft' -benchtime 2s
//	cd bench && go test -run '^$' -bench Rivals -benchtime 1x
//	cd bench && go test -run '^$' -bench Reading -benchtime 1x
//	cd bench && go test -run '^$' -bench Floor -benchtime 1x
//	cd bench && go test -run '^$' -bench Zones -benchtime 1x
//	cd bench && go test -run Cost -v
//
// All servers run on this machine, and a system that is not installed is
// skipped. The package is a module of its own, so that users of zk do not depend
// on etcd.
package bench
