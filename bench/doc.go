// SPDX-License-Identifier: Apache-2.0

// Package bench contains zk's benchmarks, which run with fsync on. For
// comparison, the same run also measures what zk is built on (raft with an
// empty state machine, and the disk) and the systems that zk replaces
// (ZooKeeper with Curator and kazoo, and etcd). Absolute figures do not carry
// over to another machine, but the ratios within one run do.
//
// The main benchmarks are:
//
//	cd bench && go test -run '^$' -bench 'Writes|Raft' -benchtime 2s
//	cd bench && go test -run '^$' -bench Rivals -benchtime 1x
//	cd bench && go test -run '^$' -bench Reading -benchtime 1x
//	cd bench && go test -run '^$' -bench Million -benchtime 1x -timeout 30m
//	cd bench && go test -run '^$' -bench Floor -benchtime 1x
//	cd bench && go test -run '^$' -bench Zones -benchtime 1x
//	cd bench && go test -run '^$' -bench Arrivals -benchtime 1x
//	cd bench && go test -run Cost -v
//	cd bench && go test ./shards -bench . -benchtime 1x -timeout 30m
//
// All servers run on the local machine, and a system that is not installed is
// skipped. The package is a separate module, so that users of zk do not depend
// on etcd.
package bench
