// SPDX-License-Identifier: Apache-2.0

package hostclock

import (
	"syscall"
	"time"
	"unsafe"
)

// slept returns how long the machine has been suspended since it booted. This
// is the difference between CLOCK_BOOTTIME, which includes suspended time, and
// CLOCK_MONOTONIC, which Go uses and which does not. The second result is false
// if the kernel does not provide these clocks.
func slept() (time.Duration, bool) {
	const monotonic, boottime = 1, 7
	var awake, all syscall.Timespec
	_, _, err := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&awake)), 0)
	if err == 0 {
		_, _, err = syscall.Syscall(syscall.SYS_CLOCK_GETTIME, boottime, uintptr(unsafe.Pointer(&all)), 0)
	}
	return time.Duration(all.Nano() - awake.Nano()), err == 0
}
