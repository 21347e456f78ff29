// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package socket

import (
	"syscall"
	"time"
)

// setOptions does nothing: on these systems a connection has only its keepalives.
func setOptions(syscall.RawConn, time.Duration) {}
