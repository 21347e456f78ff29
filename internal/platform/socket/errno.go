// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"errors"
	"runtime"
	"syscall"
)

// windowsErrnos maps Windows socket errors to the equivalent constants of
// package syscall. It covers only the errors that zk checks for.
var windowsErrnos = map[syscall.Errno]syscall.Errno{
	64:    syscall.ECONNRESET,    // ERROR_NETNAME_DELETED, from overlapped I/O
	10047: syscall.EAFNOSUPPORT,  // WSAEAFNOSUPPORT
	10049: syscall.EADDRNOTAVAIL, // WSAEADDRNOTAVAIL
	10053: syscall.ECONNRESET,    // WSAECONNABORTED, if the reset was the response to a write
	10054: syscall.ECONNRESET,    // WSAECONNRESET
	10061: syscall.ECONNREFUSED,  // WSAECONNREFUSED
}

// Normalize wraps a socket error so that errors.Is matches it with the
// equivalent constant of package syscall, such as ECONNREFUSED. This is needed
// only on Windows, where sockets have their own error numbers, and the
// constants in package syscall are made-up values that no socket returns.
//
// The errors that this package returns are already normalized.
func Normalize(err error) error { return normalize(runtime.GOOS, err) }

func normalize(goos string, err error) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	if means, ok := windowsErrnos[errno]; ok && goos == "windows" {
		return normalized{err, means}
	}
	return err
}

type normalized struct {
	error
	means syscall.Errno
}

func (e normalized) Unwrap() error        { return e.error }
func (e normalized) Is(target error) bool { return target == e.means }
