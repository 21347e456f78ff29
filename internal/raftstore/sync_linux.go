// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"os"
	"syscall"
)

// syncData makes a file's data durable with fdatasync. It skips the file's
// modification time, because syncing that too would take twice as long.
func syncData(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}
