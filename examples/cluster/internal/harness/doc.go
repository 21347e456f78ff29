// SPDX-License-Identifier: Apache-2.0

// Package harness starts the processes of the cluster example, kills one, and
// checks their results. A program that embeds zk needs none of it.
//
// The process that the user starts is the director (director.go). It is not a
// member. It starts the same program again for each member (process.go), and
// talks with those through their standard input and output (protocol.go).
package harness
