// SPDX-License-Identifier: Apache-2.0

// Package testproc manages the child processes of tests and benchmarks: it
// builds and starts them, waits for them, and kills them. It also finds free
// ports for those processes, and runs a DNS server that resolves their names.
//
// A child process never outlives its test. On Linux, this holds even if the
// test binary is killed.
//
// A function that takes a [testing.TB] and waits for a process to print a line
// or to exit fails the test if that takes longer than [Timeout]. That limit
// does not apply to [Build], which waits for as long as the compiler runs.
package testproc
