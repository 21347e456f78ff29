// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package hostmemory

// machineMemory returns 0, which means unknown. Windows and macOS have no fixed
// total, because they add swap space as they need it.
func machineMemory() int64 { return 0 }
