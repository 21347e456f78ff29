// SPDX-License-Identifier: Apache-2.0

package raftstore

import "syscall"

// blockSize returns the size in bytes of the blocks that s counts.
func blockSize(s *syscall.Statfs_t) uint64 { return uint64(s.Bsize) }
