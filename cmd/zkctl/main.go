// SPDX-License-Identifier: Apache-2.0

// Command zkctl is the command-line tool for zk ensembles and for Apache
// ZooKeeper. It connects with ZooKeeper's client protocol, and runs single
// commands, scripts or an interactive shell. zkctl serve runs a member that
// serves this protocol.
//
// The manual has a page on [the commands], and one on [zkctl serve]. The
// sections below add details and rare cases.
//
// # Commands under a lock
//
// zkctl lock runs a command while it holds a lock. If the session's lease is
// about to run out, the command gets SIGTERM, and a twelfth of --timeout later
// it gets SIGKILL.
//
// If the command exits but leaves background processes, zkctl keeps the lock
// until those exit too. It does not wait for a daemon that has left the Unix
// session, for example with setsid.
//
// If zkctl lock receives SIGTERM, it forwards the signal to the command. After
// the command has exited, zkctl sends the signal to the processes that the
// command has left behind. If zkctl is killed or hangs, a second zkctl process
// stops the command and all its processes.
//
// If someone deletes the lock holder's znode, the command's processes are
// stopped immediately, but the next holder may already have started by then. To
// avoid that overlap, end the holder's session instead of deleting its znode.
//
// On Linux, zkctl lock needs /proc. On macOS, it can miss a process whose
// parent exits right after starting it. On Windows, it kills the processes
// without giving them a chance to stop gracefully.
//
// # Copies of implicit parents
//
// A parent that zk.Parents has created is deleted after its last child, unless
// someone has written to it. ZooKeeper's protocol cannot create such a znode,
// so zkctl backup, export and migrate copy it as a plain znode, which stays
// when it is empty.
//
// # Restore and import
//
// zkctl restore and zkctl import check the file first. They change nothing if
// the file is corrupt, has an ACL that the server rejects, or has a znode that
// is too large.
//
// zkctl restore and zkctl import never write to /zookeeper, and keep ephemeral
// znodes and their ancestors. If an ephemeral znode exists at a path that the
// file contains, the commands skip the file's znodes at that path and below,
// restore the rest, and exit with code 5.
//
// Sequential znodes that are created after a restore or an import get higher
// numbers than the restored ones. After zkctl restore, their numbers are also
// higher than those of znodes that were deleted before the backup. zkctl prints
// a warning if it cannot advance a parent's sequence counter that far.
//
// A znode's ACL may forbid the writes that are needed to restore the znode or
// its children. zkctl then temporarily adds its own identities to that ACL, or
// adds world:anyone if it has no identities. On an existing znode, this change
// needs the admin permission. If zkctl is killed in the meantime, run it again
// to set the correct ACLs.
//
// The file for zkctl import must be in UTF-8, or in UTF-16 with a byte order
// mark. It has one JSON object for each znode, with only these fields:
//
//   - path is the znode's path, and is required.
//   - data is a string or null. If it is missing, an existing znode keeps its
//     data.
//   - acl is a list such as ["world:anyone:r"]. If it is missing, an existing
//     znode keeps its ACL, and a new znode inherits its parent's ACL. If
//     everyone may create children of that parent, the new znode is open to
//     all.
//   - encoding and aclEncoding are "base64" if the data or the ACL,
//     respectively, is written in base64 because it is not UTF-8.
//   - container is true if a new znode should be a container. Alternatively,
//     ttl gives a new znode a time to live, such as "90s".
//   - creates is the znode's sequence counter, which must be higher than the
//     number of every sequential child. If the field is missing, zkctl derives
//     the counter from the children's names. A child then counts as sequential
//     if the last ten digits of its name form a number below a million.
//
// # Queues and schedules
//
// The output of zkctl queue calls running jobs "claimed", and dead letters
// "dead". zkctl schedule list shows a job's state as new, running, interrupted,
// failed or succeeded. It adds "paused" if the job is paused, and "requested"
// if an extra run has been requested.
//
// zkctl queue enqueue needs the permissions read and create. For a job with an
// ID or a key, it may need write and delete too.
//
// A queue's new znodes inherit their parent's ACL. If that ACL lets nobody
// delete, zkctl adds the delete permission for everyone who may create, because
// otherwise no job could finish.
//
// # Signals
//
// Ctrl-C and SIGTERM normally abort a command with exit code 130. These
// commands expect a signal, and handle it differently:
//
//   - serve and top exit with code 0, and so does create -e outside a script.
//   - watch first prints the rest of the current transaction, even if it must
//     wait for a pipe.
//   - migrate --follow finishes the copy, once it is following changes.
//   - edit, and lock once its command is running, wait for their child process.
//
// After Ctrl-C, a zkctl script continues if the command was top, or watch with
// a terminal as standard input. It also continues if the copy of migrate or the
// child process has succeeded. After SIGTERM, zkctl never starts another
// command.
//
// If sh has started zkctl in the background with &, zkctl ignores a Ctrl-C that
// arrives between two commands of its script.
//
// # Input
//
// zkctl rejects flags that a command does not use, and empty values other than
// DATA, because they are usually mistakes.
//
// In a file that is passed with --auth @FILE, lines that start with # are
// skipped, and a space at the end of a line is part of the password.
//
// [the commands]: https://github.com/zk/zk/blob/main/docs/zkctl.md
// [zkctl serve]: https://github.com/zk/zk/blob/main/docs/zookeeper/serve.md
package main

import (
	"os"

	"github.com/zk/zk/cmd/zkctl/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args[1:])) }
