// SPDX-License-Identifier: Apache-2.0

//go:build !darwin && !linux && !windows

package raftstore

// freeIn reports that the free space of a directory's volume is unknown on this
// operating system.
func freeIn(string) (bytes uint64, ok bool) { return 0, false }
