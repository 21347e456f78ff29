// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"os"
	"syscall"
)

// syncData makes a file's data durable, but not its modification time, which
// would take as long again.
func syncData(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}
