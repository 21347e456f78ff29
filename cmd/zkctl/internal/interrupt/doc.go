// SPDX-License-Identifier: Apache-2.0

// Package interrupt handles SIGINT (Ctrl-C) and SIGTERM for zkctl. Either
// signal cancels the context of the running command, and aborts any wait for a
// terminal or a pipe. The command then returns as it would after any other
// error, so that it can clean up, and zkctl can close its session and restore
// the terminal.
//
// By default, a command that receives a signal counts as failed. A command for
// which a signal is a normal way to end, such as zkctl serve, calls [Accept] or
// [AcceptForChild] to prevent that.
//
// Signals are delivered to the whole process, so the package's state is global.
// Its functions are safe for concurrent use.
package interrupt
