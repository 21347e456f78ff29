// SPDX-License-Identifier: Apache-2.0

//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package raftstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// lockFile opens a file and takes an exclusive flock on it. The lock belongs to
// the open file, so it also excludes other callers in this process, and it is
// released when the process ends.
func lockFile(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = flock(f, syscall.LOCK_EX)
	// If the exclusive lock is unavailable but a shared lock succeeds, the
	// conflict came from InUse, which takes a shared lock briefly as a probe.
	// Try again in that case.
	for err == syscall.EINTR || err == syscall.EWOULDBLOCK && flock(f, syscall.LOCK_SH) == nil {
		err = flock(f, syscall.LOCK_EX)
	}
	if err == nil {
		return f, nil
	}
	f.Close()
	if err == syscall.EWOULDBLOCK {
		return nil, errHeld
	}
	return nil, fmt.Errorf("locking %s: %w", name, explainUnsupported("file locks", err))
}

// Close releases the lock and closes the file. Closing alone might not release
// the lock, because a child process shares the open file between its fork and
// its exec.
func (l dirLock) Close() error {
	return errors.Join(flock(l.File, syscall.LOCK_UN), l.File.Close())
}

func flock(f *os.File, how int) error { return syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB) }

// InUse reports whether a member has locked dir. It probes with a shared lock,
// which lockFile can distinguish from a member's exclusive lock, so the probe
// does not prevent a member from starting.
func InUse(dir string) bool {
	f, err := os.Open(filepath.Join(dir, lockName))
	if err != nil {
		return false
	}
	defer f.Close()
	return flock(f, syscall.LOCK_SH) == syscall.EWOULDBLOCK
}

// SyncDir makes a directory's entries durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	defer d.Close()
	return explainUnsupported("syncing a directory", d.Sync())
}

// ancestors returns the directories above path, nearest first. It stops at the
// mount point of path's volume, or at the first directory that the process may
// not access.
func (osFiles) ancestors(path string) (dirs []string, err error) {
	below, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	for {
		path += "/.." // not cleaned, so that the kernel resolves symbolic links
		above, err := os.Stat(path)
		if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
			return dirs, nil
		}
		if err != nil || os.SameFile(above, below) || !sameVolume(above, below) {
			return dirs, err
		}
		dirs, below = append(dirs, path), above
	}
}

func sameVolume(a, b os.FileInfo) bool {
	return a.Sys().(*syscall.Stat_t).Dev == b.Sys().(*syscall.Stat_t).Dev
}
