// SPDX-License-Identifier: Apache-2.0

//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package raftstore

import (
	"syscall"
	"testing"
)

// The duplicate stands for a child process that the host has just forked.
func TestCloseFreesALockThatAChildShares(t *testing.T) {
	dir := t.TempDir()
	lock, err := LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	shared, err := syscall.Dup(int(lock.(dirLock).Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(shared)
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}
	if InUse(dir) {
		t.Error("the directory is in use after Close, want it free")
	}
}
