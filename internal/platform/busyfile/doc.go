// SPDX-License-Identifier: Apache-2.0

// Package busyfile makes file operations robust against interference from other
// programs, and from the rest of the host process.
//
// Windows does not allow a file to be renamed or removed, and often not even to
// be opened, while another program has it open. Virus scanners, indexers and
// backup tools briefly open every new file, so [Retry] and the wrappers of
// package os, such as [Rename], retry these operations. On other systems they
// make each call only once.
//
// [AwaitDescriptor] retries an operation while the process has run out of file
// descriptors, and [Abs] makes a path independent of the working directory,
// which the host may change.
package busyfile
