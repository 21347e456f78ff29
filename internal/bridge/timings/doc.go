// SPDX-License-Identifier: Apache-2.0

// Package timings keeps each member's metrics of lock waits, job runs and cron
// runs, and its count of unserved shards. Package recipes records the
// measurements and package admin exports them. Both find a member's [Table]
// through [Of], so the host program does not have to connect the two.
//
// A queue or a schedule is normally identified by its full path in the whole
// tree. The methods and fields that have "InSession" in their names, such as
// [Table.ReadInSession], use the path that the program passed to the recipe
// instead. That path lacks any prefix that was set with Session.Sub.
//
// Everything in this package is safe for concurrent use.
package timings
