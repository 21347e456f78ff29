// SPDX-License-Identifier: Apache-2.0

// Package cli implements the command line of zkctl. Each command parses its
// flags, calls one of the sibling packages to do the work, and prints the
// result. No other package depends on cobra or interacts with the terminal.
//
// The commands share three components:
//
//   - connector opens and closes the session.
//   - printer writes the output.
//   - input reads the standard input.
//
// Related commands are methods of one struct, such as znodeCommands, which
// holds the components that those commands need. The type app creates the
// components and the commands, and [Main] is the entry point.
package cli
