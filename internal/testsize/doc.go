// SPDX-License-Identifier: Apache-2.0

// Package testsize chooses between the three sizes of a test.
//
//	go test -short ./...           the smallest, for the race detector
//	go test ./...                  the default, for everyday work
//	ZK_TEST_LONG=1 go test ./...   more seeds and larger inputs, as in CI
//
// The switch is an environment variable, because a flag would have to exist in
// every package.
package testsize
