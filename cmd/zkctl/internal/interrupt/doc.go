// SPDX-License-Identifier: Apache-2.0

// Package interrupt owns SIGINT and SIGTERM for zkctl. A signal ends the
// context of the running command, and every wait for a terminal or a pipe. The
// command then returns as after any error, so that it cleans up, and zkctl
// closes its session and restores the terminal.
//
// A command that gets a signal has failed, unless it calls [Accept] or
// [AcceptForChild].
//
// Signals come to the whole process, so the package has one state for all
// callers. Its functions are safe for concurrent use.
package interrupt
