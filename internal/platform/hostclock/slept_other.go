// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package hostclock

import "time"

// slept always returns false, because this operating system does not report how
// long the machine has been suspended.
func slept() (time.Duration, bool) { return 0, false }
