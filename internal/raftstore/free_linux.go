// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"syscall"
)

// blockSize returns the size in bytes of the blocks that s counts. It prefers
// Frsize, because Bsize is the optimal transfer size, which is far larger than
// a block on Docker Desktop's shared folders.
func blockSize(s *syscall.Statfs_t) uint64 { return uint64(max(cmp.Or(s.Frsize, s.Bsize), 0)) }
