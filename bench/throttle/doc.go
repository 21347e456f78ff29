// SPDX-License-Identifier: Apache-2.0

// Package throttle measures how Work shares a process between jobs, its host and its
// session. It runs on Linux:
//
//	cd bench && go test ./throttle -bench . -benchtime 1x
//
// To compare with an earlier release, copy this directory into its checkout.
package throttle
