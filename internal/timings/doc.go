// SPDX-License-Identifier: Apache-2.0

// Package timings keeps each member's metrics of lock waits, job runs and cron
// runs. Package recipes records the measurements and package admin exports
// them. Both find a member's [Table] through [Of], so the host program does not
// have to connect the two.
//
// The paths of queues and schedules are full paths in the whole tree.
// Identifiers that contain "InSession" use the path that the program passed to
// the recipe instead, which lacks any prefix that was set with Session.Sub.
//
// Everything in this package is safe for concurrent use.
package timings
