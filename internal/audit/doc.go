// SPDX-License-Identifier: Apache-2.0

// Package audit writes the records of zk.Config.Audit (OP-30 to OP-36).
//
// The member that got a request writes one record for each change in it, once
// the outcome is known. The leader writes one for each znode that the ensemble
// deletes by itself. A transaction that was refused gives one record for the
// whole. Data and passwords are never in a record.
package audit
