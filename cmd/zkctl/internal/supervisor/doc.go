// SPDX-License-Identifier: Apache-2.0

// Package supervisor ensures that no process of a command outlives its lease.
//
// Run starts the command through a supervisor, which is a second zkctl process,
// and sends it the leases through a pipe. So the command also stops if zkctl
// lock is killed or hangs. The command stays in the caller's process group,
// which keeps terminals, pipelines and job control working.
package supervisor
