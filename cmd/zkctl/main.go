// SPDX-License-Identifier: Apache-2.0

// Command zkctl works with ensembles of package zk, and of Apache ZooKeeper,
// through ZooKeeper's client protocol: as commands for scripts, and as a shell.
// zkctl serve runs a member with that protocol on a port. The manual has a page on
// [the commands], and one on [zkctl serve].
//
// # Commands under a lock
//
// A command whose lease is about to end gets SIGKILL a twelfth of --timeout
// after SIGTERM. If it exits and leaves background processes, zkctl keeps the
// lock until they exit. A daemon that has left the session, as with setsid,
// does not count.
//
// zkctl forwards SIGTERM to the command, and then to the processes that it
// leaves. If zkctl is killed or hangs, a second zkctl process stops them all.
// If the holder's znode is deleted, they are stopped at once, but the next
// holder may already have started. To avoid that, end the holder's session
// instead.
//
// On Linux zkctl needs /proc. On macOS it can miss a process whose parent exits
// right after starting it. On Windows it kills without a graceful stop.
//
// # Restore and import
//
// Nothing changes if the file is corrupt, or has a rejected ACL or a znode that
// is too large. /zookeeper is never written. Ephemeral znodes and their
// ancestors are kept. If one is in the way, the rest is restored, and the exit
// code is 5. New sequential znodes get higher numbers than the restored ones,
// and after a restore also than those that were deleted before the backup.
//
// If an ACL forbids its own restore, zkctl temporarily adds its own identities,
// or world:anyone if it has none. On an existing znode this needs the admin
// permission. If zkctl is killed meanwhile, run it again.
//
// import takes UTF-8, or UTF-16 with a byte order mark, and only these fields:
//
//   - path is required.
//   - data is a string or null. Without it, existing data is kept.
//   - acl is a list such as ["world:anyone:r"]. Without it, an existing ACL is
//     kept, and a new znode is open to everyone.
//   - encoding and aclEncoding are "base64" if the data or the ACL is not
//     UTF-8.
//   - container is true, or ttl a duration such as "90s", for a new znode.
//   - creates is a number above that of every sequential child. Without it, a
//     child counts as sequential if its last ten digits are below a million.
//
// # Queues and schedules
//
// The output calls running jobs claimed, and dead letters dead. A schedule is
// new, running, interrupted, failed or succeeded, and may also be paused or
// requested.
//
// enqueue needs the permissions read and create, and with an id or a key it may
// need write and delete. If the parent's ACL lets nobody delete, zkctl adds
// that permission for those who may create. Otherwise no job could finish.
//
// # Input
//
// Unused flags and empty values other than DATA are rejected, because they
// usually are mistakes. In the file of --auth, lines that start with # are
// skipped, and a space at the end is a part of the password.
//
// [the commands]: https://github.com/zk/zk/blob/main/docs/zkctl.md
// [zkctl serve]: https://github.com/zk/zk/blob/main/docs/zookeeper/serve.md
package main

import (
	"os"

	"github.com/zk/zk/cmd/zkctl/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args[1:])) }
