// SPDX-License-Identifier: Apache-2.0

//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package raftstore

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// lockFile opens a file and takes its lock, which belongs to the open file: it
// shuts out this process as well, and it ends with the process.
func lockFile(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = flock(f, syscall.LOCK_EX)
	// A shared lock is only a probe by InUse, so try again.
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
	return nil, fmt.Errorf("locking %s: %w", name, err)
}

func flock(f *os.File, how int) error { return syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB) }

// InUse reports whether a directory is locked. It probes with a shared lock,
// which lockFile tells apart from a real holder.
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
	return d.Sync()
}
