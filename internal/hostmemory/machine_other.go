// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package hostmemory

// machineMemory returns 0 for unknown. Windows and macOS add swap as they need it.
func machineMemory() int64 { return 0 }
