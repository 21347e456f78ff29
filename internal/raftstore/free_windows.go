// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"syscall"
	"unsafe"
)

// freeIn returns how many bytes can still be written to the volume that holds
// dir. ok is false if that is unknown.
func freeIn(dir string) (bytes uint64, ok bool) {
	path, err := syscall.UTF16PtrFromString(dir)
	if err != nil {
		return 0, false
	}
	proc := syscall.NewLazyDLL("kernel32.dll").NewProc("GetDiskFreeSpaceExW")
	if proc.Find() != nil {
		return 0, false
	}
	var size uint64 // if a volume reports a size of 0, its free space is unknown
	done, _, _ := proc.Call(
		uintptr(unsafe.Pointer(path)), uintptr(unsafe.Pointer(&bytes)), uintptr(unsafe.Pointer(&size)), 0)
	return bytes, done != 0 && size > 0
}
