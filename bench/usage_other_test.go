// SPDX-License-Identifier: Apache-2.0

//go:build !unix

package bench

import "time"

// kernelUsage returns zeros, because this system has no getrusage.
func kernelUsage() (cpu time.Duration, switches float64) { return 0, 0 }
