// SPDX-License-Identifier: Apache-2.0

// Package session has what a session is on a member and on a client alike: its
// [Lease], the checks and the audit of its writes ([Lease.Write]), and the
// [Backend] through which it reaches the ensemble.
//
// Package hosted is the Backend on a member, and package remote on a client.
// Errors are of type zkerr.Error.
//
// Most of its tests use the public API, and are in internal/apitest:
//
//	the lease             session_test.go, lease_test.go, leasewait_test.go
//	writes and guards     txn_test.go, fault_test.go
//	limits                limits_test.go, largevalue_test.go, zookeeperlimits_test.go
//	the audit log         audit_test.go
//	the ACL of a parent   parentacl_test.go
package session
