// SPDX-License-Identifier: Apache-2.0

// Package zkerr is the error type of zk's internal packages. Package zk declares
// its own Error with the same fields, so that go doc shows them, and converts
// every error that it returns.
package zkerr
