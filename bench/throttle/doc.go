// SPDX-License-Identifier: Apache-2.0

// Package throttle benchmarks the throttle of Queue.Work, which limits how many
// jobs run at a time. It measures how well the throttle shares a process's CPUs
// between the jobs, the host program's own goroutines and the heartbeats of the
// session. The benchmark needs Linux:
//
//	cd bench && go test ./throttle -bench . -benchtime 1x
//
// To compare with an earlier release, copy this directory into a checkout of
// that release and run the benchmark there.
package throttle
