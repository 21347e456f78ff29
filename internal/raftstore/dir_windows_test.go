// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"io"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// scan creates a file, and keeps it open for some time as a virus scanner would.
func scan(t *testing.T, name string, share uint32, length time.Duration) {
	t.Helper()
	path, err := syscall.UTF16PtrFromString(name)
	if err != nil {
		t.Fatal(err)
	}
	h, err := syscall.CreateFile(path, syscall.GENERIC_READ, share, nil, syscall.OPEN_ALWAYS, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(h), name)
	time.AfterFunc(length, func() { f.Close() })
	t.Cleanup(func() { f.Close() })
}

func TestCallsWaitForAnotherProgramsReader(t *testing.T) {
	closed := func(c io.Closer, err error) error {
		if err != nil {
			return err
		}
		return c.Close()
	}
	for name, call := range map[string]func(*directory) error{
		"rename":  func(d *directory) error { return d.rename(lockName, "new") },
		"replace": func(d *directory) error { return errors.Join(closed(d.create("new")), d.rename("new", lockName)) },
		"remove":  func(d *directory) error { return d.remove(lockName) },
		"edit":    func(d *directory) error { return closed(d.edit(lockName)) },
		"votes":   func(d *directory) error { return closed(osFiles{}.bolt(d.path(lockName))) },
		"lock":    func(d *directory) error { return closed(LockDir(d.dir)) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, share := range []uint32{0, syscall.FILE_SHARE_READ} {
				synctest.Test(t, func(t *testing.T) {
					d := &directory{dir: t.TempDir()}
					scan(t, d.path(lockName), share, 300*time.Millisecond)
					if err := call(d); err != nil {
						t.Errorf("beside a reader with share mode %d: got %v, want no error", share, err)
					}
				})
			}
		})
	}
}

func TestCompactionDoesNotWaitForABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, began := &directory{dir: t.TempDir()}, time.Now()
		scan(t, d.path(segmentName(1)), syscall.FILE_SHARE_READ, time.Minute)
		if gone := (&Segments{folder: d}).retire(1, 1); gone || time.Since(began) > 0 {
			t.Errorf("retire returns %v after %v, want false at once", gone, time.Since(began))
		}
	})
}

func TestLockGivesUpOnAReaderThatStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &directory{dir: t.TempDir()}
		scan(t, d.path(lockName), syscall.FILE_SHARE_READ, time.Minute)
		if _, err := LockDir(d.dir); !errors.Is(err, sharingViolation) {
			t.Errorf("got %v, want a sharing violation", err)
		}
	})
}
