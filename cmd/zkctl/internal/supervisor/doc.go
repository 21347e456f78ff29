// SPDX-License-Identifier: Apache-2.0

// Package supervisor runs the command of zkctl lock, and ensures that none of
// the command's processes keeps running after its lease has ended. A [Lease] is
// a deadline that zkctl lock keeps extending while it holds the lock.
//
// [Run] does not start the command directly. It starts a second zkctl process,
// the supervisor, and sends it the leases through a pipe. The supervisor runs
// [Main], which starts the command and enforces the leases. As a result, the
// command is stopped even if zkctl lock is killed or hangs.
//
// The command stays in the caller's process group, so that terminals, pipelines
// and job control keep working.
package supervisor
