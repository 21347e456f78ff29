// SPDX-License-Identifier: Apache-2.0

// Package testproc manages the child processes of tests and benchmarks: it
// builds and starts them, waits for them, and kills them. It also finds free
// ports for those processes, and runs a DNS server that resolves their names.
//
// A child process never outlives its test. On Linux, this holds even if the
// test binary is killed. Every function that takes a [testing.TB] fails the
// test instead of waiting longer than [Timeout].
package testproc
