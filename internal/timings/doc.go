// SPDX-License-Identifier: Apache-2.0

// Package timings has a member's measurements of lock waits and job runs. Package
// recipes writes them and package admin reads them, so a program needs no setup.
//
// Queues and schedules have their paths in the whole tree, unless a name says otherwise.
// Everything is safe for concurrent use.
package timings
