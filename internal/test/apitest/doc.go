// SPDX-License-Identifier: Apache-2.0

// Package apitest contains the black-box tests of package zk, with one file for
// each subject. The tests use only the public API, and most of them run on
// ensembles in simulated time.
package apitest
