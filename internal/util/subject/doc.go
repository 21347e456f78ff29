// SPDX-License-Identifier: Apache-2.0

// Package subject converts the subject of a client's TLS certificate to the
// text that identifies the client in ACL entries of the x509 scheme.
//
// ACL entries are compared as text, but Java and Go print some subjects
// differently, and so do different versions of each. This package calls each of
// these text forms a spelling. [IDs] returns all spellings of a subject, so
// that a client matches an ACL entry in any of them. [Usual] and [Java] convert
// an identity from one spelling to another.
package subject
