// SPDX-License-Identifier: Apache-2.0

package busyfile

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyFilesInUseOnWindowsAreRetried(t *testing.T) {
	const fileNotFound, brief = syscall.Errno(2), 300 * time.Millisecond
	for _, c := range []struct {
		goos         string
		errno        syscall.Errno
		lasts, takes time.Duration
		want         error
	}{
		{"windows", sharingViolation, brief, brief, nil},
		{"windows", accessDenied, maxWait, maxWait, nil},
		{"windows", sharingViolation, time.Hour, maxWait, sharingViolation},
		{"windows", fileNotFound, brief, 0, fileNotFound},
		{"linux", accessDenied, brief, 0, accessDenied}, // EIO has that number
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := retry(c.goos, func() error {
				if time.Since(began) >= c.lasts {
					return nil
				}
				return &fs.PathError{Op: "remove", Err: c.errno}
			})
			if took := time.Since(began); !errors.Is(err, c.want) || took < c.takes || took > c.takes+pause {
				t.Errorf("error %d on %s for %v: got %v after %v, want %v after %v", c.errno, c.goos, c.lasts, err, took, c.want, c.takes)
			}
		})
	}
}
