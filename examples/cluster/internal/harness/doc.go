// SPDX-License-Identifier: Apache-2.0

// Package harness starts the processes of the cluster example, kills one of
// them, and checks their results. A program that embeds zk needs none of this
// code.
//
// The process that the user starts is called the director (director.go), and is
// not a member itself. It runs the same executable once for each member
// (process.go), and talks to these child processes through their standard input
// and output (protocol.go).
package harness
