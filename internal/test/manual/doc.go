// SPDX-License-Identifier: Apache-2.0

// Package manual contains the tests of README.md and of the pages in docs. The
// tests run the code that a page shows, and measure the behaviour that the page
// describes.
package manual
