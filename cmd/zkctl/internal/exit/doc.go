// SPDX-License-Identifier: Apache-2.0

// Package exit maps errors to zkctl's exit codes. The part that meets an error
// marks it, and the command line asks for the code once, at the end.
package exit
