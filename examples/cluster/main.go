// SPDX-License-Identifier: Apache-2.0

// Command cluster shows zk at work, on real input and under a real failure.
//
// It starts three processes of itself. Each of them embeds a member of one
// ensemble, on loopback TCP with its data on disk, and together they count the
// lines, words and identifiers of every .go file below a directory:
//
//   - a [recipes.DoubleBarrier] frames the work: no process begins before all
//     are there;
//   - a [recipes.Lock] elects the filler, which puts the files into a
//     [recipes.Queue]; entries and progress are one guarded transaction, so
//     that a successor resumes exactly where it stopped (fill.go);
//   - workers in all processes take files from the queue; a result and the
//     acknowledgement of its entry are one guarded transaction, so that each
//     file is recorded exactly once (worker.go);
//   - another lock protects the report that all processes share (report.go).
//
// Part-way, the process that hosts the leader is killed with SIGKILL, and
// started again a little later. At the end everything is counted once more in a
// single process and compared.
//
//	go run ./examples/cluster
//
// The first process is not a member. It starts and kills the others, and talks
// with them through their standard input and output (wire.go). What a program
// that embeds zk has to do itself is in process.go.
package main

import "github.com/zk/zk/examples/cluster/internal/harness"

func main() { harness.Main() }
