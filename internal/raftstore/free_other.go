// SPDX-License-Identifier: Apache-2.0

//go:build !darwin && !linux && !windows

package raftstore

// freeIn returns how many bytes may still be written below a directory: that is
// not known here.
func freeIn(string) (bytes uint64, ok bool) { return 0, false }
