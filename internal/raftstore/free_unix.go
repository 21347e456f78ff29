// SPDX-License-Identifier: Apache-2.0

//go:build darwin || linux

package raftstore

import "syscall"

// freeIn returns how many bytes can still be written to the volume that holds
// dir. ok is false if that is unknown.
func freeIn(dir string) (bytes uint64, ok bool) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, false
	}
	return freeBytes(&s)
}

// freeBytes returns the available bytes in s. If the volume reports a total
// size of zero, its free space is treated as unknown and not as zero. A tmpfs
// without a limit reports that size, and so do many FUSE file systems.
func freeBytes(s *syscall.Statfs_t) (bytes uint64, ok bool) {
	size := blockSize(s)
	return s.Bavail * size, s.Blocks > 0 && size > 0
}
