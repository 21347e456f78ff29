// SPDX-License-Identifier: Apache-2.0

// Package platform has no code. The packages below it deal with the machine,
// its operating system and Go's runtime:
//
//   - hostaddr finds the machine's address.
//   - hostclock detects that the machine has been suspended.
//   - hostmemory finds out how much memory the process may use.
//   - load measures how long goroutines wait for a CPU.
//   - socket opens TCP connections, and makes other connections act like them.
//   - busyfile handles files that another program may have open.
//
// They know nothing about znodes or members. Of zk's packages, they may import
// only each other and those in util.
package platform
