// SPDX-License-Identifier: Apache-2.0

// Package house checks that the module follows the structure that
// docs/internals/README.md describes. It has only tests, which read the source
// files and check these rules:
//
//   - Each file imports only the packages that it is allowed to import.
//   - Code that must compute the same result on every member is deterministic.
//     For example, it uses no clock, randomness or goroutines.
//   - No part of package ensemble holds the whole Ensemble, and no package in
//     recipes/internal exports a mutex.
//   - Only package state tells old data formats apart.
//   - A program that imports zk links in only the expected modules, and
//     mentioning a Member compiles none of btree's generic methods.
//   - A further type of job, value or instance adds little code to a package.
//   - The public API matches the listings in testdata/api, and each public
//     package has an example.
//   - Links and citations point to something that exists. A page that a
//     released program names is never removed.
//   - The test commands in CI, in the manual and in comments name packages and
//     tests that exist.
//   - Each package with tests looks for leaked goroutines.
package house
