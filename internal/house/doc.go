// SPDX-License-Identifier: Apache-2.0

// Package house checks that the module is built the way docs/internals/README.md says:
// which file may import what, which files are pure, what an importer links in,
// what the public API is, and that links and citations resolve. It has only
// tests, which read the sources and skip packages that do not exist.
package house
