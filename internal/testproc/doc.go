// SPDX-License-Identifier: Apache-2.0

// Package testproc builds, starts, awaits and kills the processes of tests and
// benchmarks. It also finds ports for them, and serves their DNS names.
//
// A process never outlives its test. On Linux that holds even if the test
// binary is killed. Every function that takes a [testing.TB] fails the test
// instead of waiting longer than [Timeout].
package testproc
