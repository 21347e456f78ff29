// SPDX-License-Identifier: Apache-2.0

// Package testsize chooses between the sizes of a test.
//
//	go test ./...                        quick, for everyday work
//	ZK_TEST_LONG=1 go test ./...         long: more tests, seeds and rows, and larger inputs
//	ZK_TEST_LONG=1 go test -short ./...  quick sizes of more tests, for every change in CI
//
// The switch is an environment variable, because a flag would have to exist in
// every package.
package testsize
