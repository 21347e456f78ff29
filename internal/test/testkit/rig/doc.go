// SPDX-License-Identifier: Apache-2.0

// Package rig provides helpers for tests that drive members through the public
// API. A helper that takes a *testing.T fails the test if it meets an error.
//
// Because rig imports package zk, a package that zk itself imports can use rig
// only in its external tests (package x_test). The helpers that every test can
// import are in package testkit.
package rig
