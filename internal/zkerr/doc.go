// SPDX-License-Identifier: Apache-2.0

// Package zkerr defines the error type that zk's internal packages return, and
// helpers to construct and inspect it.
//
// Users never see this package's Error type. Package zk declares its own Error
// type with the same fields, so that go doc shows those fields. Package zk
// converts every error to its own type before returning it.
package zkerr
