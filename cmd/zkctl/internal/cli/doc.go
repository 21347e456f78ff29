// SPDX-License-Identifier: Apache-2.0

// Package cli is zkctl's command line. A command parses its flags, calls one of
// the packages next to this one, and prints the result.
//
// Only this package knows cobra and the terminal. The connector owns the
// session, the printer the output, and the input the standard input. Each group
// of commands holds the parts that it needs, and app puts them together.
package cli
