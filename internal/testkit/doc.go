// SPDX-License-Identifier: Apache-2.0

// Package testkit has the checks that the tests of many packages share.
package testkit
