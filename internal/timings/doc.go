// SPDX-License-Identifier: Apache-2.0

// Package timings has a member's measurements of lock waits and job runs. Package
// recipes writes them and package admin reads them, so a program needs no setup.
//
// Paths are those of the whole tree. Everything is safe for concurrent use.
package timings
