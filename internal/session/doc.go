// SPDX-License-Identifier: Apache-2.0

// Package session contains the code that sessions on members and sessions on Go
// clients have in common:
//
//   - [Lease] tracks a session's state, and how long its owner may rely on the
//     session being alive.
//   - [Lease.Write] validates, submits and audits every write of a session.
//   - [Backend] is the interface through which a session reaches the ensemble.
//     Package hosted implements it on a member, and package remote on a client.
//
// Errors are of type zkerr.Error.
//
// Most tests of this package need a Backend, so they are in packages hosted and
// remote. The tests for limits, the audit log and inherited ACLs are in
// internal/test/apitest.
package session
