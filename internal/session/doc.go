// SPDX-License-Identifier: Apache-2.0

// Package session has what a session is on a member and on a client alike: its
// [Lease], the checks and the audit of its writes ([Lease.Write]), and the
// [Backend] through which it reaches the ensemble.
//
// Package hosted is the Backend on a member, and package remote on a client.
// Errors are of type zkerr.Error.
//
// Most of its tests need a Backend, and are in packages hosted and remote. Those
// of limits, the audit log and the ACL of a parent are in internal/apitest.
package session
