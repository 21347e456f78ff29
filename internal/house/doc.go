// SPDX-License-Identifier: Apache-2.0

// Package house checks that the module follows the structure that
// docs/internals/README.md describes. It has only tests, which read the source
// files and check:
//
//   - which packages each file may import
//   - that the files which must be pure are pure
//   - what a program links in when it imports zk
//   - that the public API matches its listing
//   - that links and citations resolve
//
// The tests skip packages that do not exist.
package house
