// SPDX-License-Identifier: Apache-2.0

package hostclock

import (
	"syscall"
	"time"
	"unsafe"
)

// slept returns for how long the host has been suspended since it was started:
// one of the kernel's clocks counts that, and the monotonic one, which is Go's,
// does not. It is false where the kernel does not say.
func slept() (time.Duration, bool) {
	const monotonic, boottime = 1, 7
	var awake, all syscall.Timespec
	_, _, err := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&awake)), 0)
	if err == 0 {
		_, _, err = syscall.Syscall(syscall.SYS_CLOCK_GETTIME, boottime, uintptr(unsafe.Pointer(&all)), 0)
	}
	return time.Duration(all.Nano() - awake.Nano()), err == 0
}
