// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"syscall"
	"time"
)

// kernelUsage returns this process's CPU time, and how often its threads have left a core.
func kernelUsage() (cpu time.Duration, switches float64) {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for bad arguments
	return processorTime(), float64(u.Nvcsw + u.Nivcsw)
}
