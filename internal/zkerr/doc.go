// SPDX-License-Identifier: Apache-2.0

// Package zkerr defines the error type that zk's internal packages return, and
// helpers to construct and inspect it.
//
// Users never see this type. Package zk declares its own Error type with the
// same fields, so that go doc shows those fields, and converts every error to
// that type before returning it.
package zkerr
