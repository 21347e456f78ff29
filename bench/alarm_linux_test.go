// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// alarm lets one goroutine wait for a fraction of a millisecond. In an idle
// process Go's timers round up to a whole one, but its poller wakes at once.
type alarm struct {
	fd   int // file.Fd might make the file blocking
	file *os.File
}

func newAlarm() (alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return alarm{}, os.NewSyscallError("timerfd_create", err)
	}
	return alarm{fd, os.NewFile(uintptr(fd), "alarm")}, nil
}

func (a alarm) waitUntil(due time.Time) error {
	left := time.Until(due)
	if left <= 0 { // a timer that is set to zero never fires
		return nil
	}
	if err := unix.TimerfdSettime(a.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(left.Nanoseconds())}, nil); err != nil {
		return os.NewSyscallError("timerfd_settime", err)
	}
	var expirations [8]byte
	_, err := a.file.Read(expirations[:])
	return err
}

func (a alarm) close() { a.file.Close() }
