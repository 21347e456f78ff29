// SPDX-License-Identifier: Apache-2.0

// Package util has no code. The packages below it are small libraries that hold
// no state of a member:
//
//   - codec encodes the primitive values of zk's binary formats.
//   - logging delivers log records to the host's handler.
//   - measure summarizes durations and sizes in histograms.
//   - subject spells the subject of a certificate, for ACLs.
//   - surrogate finds the escapes in JSON that stand for half a character.
//   - wait has sleeps, backoffs and a mutex that a context can cancel.
//   - zkpath validates, joins, splits and compares the paths of znodes.
//
// Of zk's packages, they may import only each other.
package util
