// SPDX-License-Identifier: Apache-2.0

// Package shards benchmarks a Partitioner with many instances and shards. It
// prints the table in docs/performance.md:
//
//	cd bench && go test ./shards -bench . -benchtime 1x -timeout 30m
package shards
