// SPDX-License-Identifier: Apache-2.0

// Package exit maps errors to the exit codes of zkctl. Code that detects an
// error can wrap it with [Usagef], [AsUsage] or [WithCode] to select an exit
// code. Package cli calls [Code] on the error that the command finally returns.
package exit
