// SPDX-License-Identifier: Apache-2.0

package hostmemory

import "syscall"

// machineMemory returns the total bytes of the machine's memory and swap, or 0
// if that is unknown. It uses a system call instead of /proc/meminfo, because
// systemd can hide that file from a service.
func machineMemory() int64 {
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) != nil {
		return 0
	}
	return (int64(info.Totalram) + int64(info.Totalswap)) * int64(info.Unit)
}
