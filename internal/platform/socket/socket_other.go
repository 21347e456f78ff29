// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package socket

import (
	"syscall"
	"time"
)

// setOptions does nothing on systems other than Linux. There, only keepalives
// detect a dead connection.
func setOptions(syscall.RawConn, time.Duration) {}
