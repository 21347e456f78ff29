// SPDX-License-Identifier: Apache-2.0

// Package house checks that the module follows the structure that
// docs/internals/README.md describes. It has only tests, which read the source
// files and check these rules:
//
//   - Each file imports only the packages that it is allowed to import.
//   - The files that must compute the same result on every member are pure:
//     they use no clock, randomness or goroutines, for example.
//   - A program that imports zk links in only the expected packages.
//   - The public API matches its listing.
//   - Links and citations resolve.
//
// The tests skip packages that do not exist.
package house
