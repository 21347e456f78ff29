// SPDX-License-Identifier: Apache-2.0

package hostmemory

import "syscall"

// machineMemory returns the bytes of memory and swap, or 0. It does not read
// /proc/meminfo, which systemd can hide from a service.
func machineMemory() int64 {
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) != nil {
		return 0
	}
	return (int64(info.Totalram) + int64(info.Totalswap)) * int64(info.Unit)
}
