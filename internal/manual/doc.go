// SPDX-License-Identifier: Apache-2.0

// Package manual is the tests of README.md and of the pages in docs: they run
// what a page shows, and measure what it says.
package manual
