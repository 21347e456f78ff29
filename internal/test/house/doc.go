// SPDX-License-Identifier: Apache-2.0

// Package house checks that the module follows the structure that
// docs/internals/README.md describes. It has only tests, which read the source
// files and check these rules:
//
//   - Each file imports only the packages that it is allowed to import.
//   - Code that must compute the same result on every member is deterministic.
//     For example, it uses no clock, randomness or goroutines.
//   - A program that imports zk links in only the expected packages.
//   - The public API matches the listings in testdata/api.
//   - Links and citations point to something that exists.
//   - The test commands in CI, in the manual and in comments name packages and
//     tests that exist.
package house
