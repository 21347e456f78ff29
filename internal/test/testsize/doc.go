// SPDX-License-Identifier: Apache-2.0

// Package testsize lets a test choose how much work it does, such as how many
// seeds it tries, according to the kind of test run. There are three kinds:
//
//	go test ./...                        the default tests in their quick sizes, for everyday work
//	ZK_TEST_LONG=1 go test ./...         the long sizes: more tests, seeds and rows, and larger inputs
//	ZK_TEST_LONG=1 go test -short ./...  more tests, but in their quick sizes, for every change in CI
//
// The kind is selected by an environment variable, because a flag would have to
// be defined in every package.
package testsize
