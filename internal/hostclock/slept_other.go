// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package hostclock

import "time"

// slept is false: this system does not say for how long it was suspended.
func slept() (time.Duration, bool) { return 0, false }
