// SPDX-License-Identifier: Apache-2.0

package busyfile

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"time"
)

// maxWait is how long a call is retried while its file is in use. It is less
// than the 5 s after which a member's disk counts as stalled.
const maxWait = 3 * time.Second

// pause is the delay between retries. It is short, so that a retry can succeed
// in the brief gap between one program closing the file and the next one
// opening it.
const pause = time.Millisecond

// These are the errors that Windows returns for a file that is in use.
const (
	accessDenied     syscall.Errno = 5 // the file is the target of a rename, or its removal is pending
	sharingViolation syscall.Errno = 32
	lockViolation    syscall.Errno = 33
	dirNotEmpty      syscall.Errno = 145 // the removal of a file in the directory is pending
	userMappedFile   syscall.Errno = 1224
)

// Retry runs the given function and returns its result. On Windows, if the
// function fails because a file is in use, Retry repeats it for up to 3 s and
// returns the last result.
func Retry[T any](call func() (T, error)) (result T, err error) {
	err = retry(runtime.GOOS, func() (err error) {
		result, err = call()
		return err
	})
	return result, err
}

func retry(goos string, call func() error) error {
	began := time.Now()
	for {
		err := call()
		if goos != "windows" || !inUse(err) || time.Since(began) >= maxWait {
			return err
		}
		time.Sleep(pause)
	}
}

func inUse(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case accessDenied, sharingViolation, lockViolation, dirNotEmpty, userMappedFile:
		return true
	}
	return false
}

// OpenFile is os.OpenFile with retries.
func OpenFile(name string, flag int, perm os.FileMode) (*os.File, error) {
	return Retry(func() (*os.File, error) { return os.OpenFile(name, flag, perm) })
}

// ReadFile is os.ReadFile with retries.
func ReadFile(name string) ([]byte, error) {
	return Retry(func() ([]byte, error) { return os.ReadFile(name) })
}

// WriteFile is os.WriteFile with retries.
func WriteFile(name string, data []byte, perm os.FileMode) error {
	return retry(runtime.GOOS, func() error { return os.WriteFile(name, data, perm) })
}

// Rename is os.Rename with retries.
func Rename(from, to string) error {
	return retry(runtime.GOOS, func() error { return os.Rename(from, to) })
}

// Remove is os.Remove with retries.
func Remove(name string) error {
	return retry(runtime.GOOS, func() error { return os.Remove(name) })
}

// RemoveAll is os.RemoveAll with retries.
func RemoveAll(path string) error {
	return retry(runtime.GOOS, func() error { return os.RemoveAll(path) })
}
