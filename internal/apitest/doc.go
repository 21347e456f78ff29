// SPDX-License-Identifier: Apache-2.0

// Package apitest holds the black-box tests of package zk, one file for each
// subject. They use only the public API, mostly on ensembles in virtual time.
package apitest
