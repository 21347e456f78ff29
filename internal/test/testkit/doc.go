// SPDX-License-Identifier: Apache-2.0

// Package testkit provides assertions and other small helpers that the tests of
// many packages share.
package testkit
