// SPDX-License-Identifier: Apache-2.0

// Package audit writes the audit log, whose records go to the logger in
// zk.Config.Audit (OP-30 to OP-36).
//
// The member that received a request writes one record for each change in the
// request, once the outcome is known. A transaction that was rejected gets a
// single record instead. The leader writes one record for each znode that the
// ensemble deletes on its own initiative, for example because the znode has
// expired. Records never contain znode data or passwords.
package audit
