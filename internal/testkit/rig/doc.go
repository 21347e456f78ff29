// SPDX-License-Identifier: Apache-2.0

// Package rig has the helpers of tests that drive members through the public
// API. A helper that takes a test fails it on an error.
//
// It imports package zk, so the packages below the root can use it only in
// their external tests. Package testkit has what every test can import.
package rig
