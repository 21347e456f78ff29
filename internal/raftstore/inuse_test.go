// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

// InUse reports whether a directory is locked. It creates no file, and does not
// keep another caller from locking.
func TestInUseProbesWithoutSideEffects(t *testing.T) {
	dir := t.TempDir()
	if InUse(dir) {
		t.Error("an unlocked directory is in use")
	}
	if _, err := os.Stat(filepath.Join(dir, lockName)); err == nil {
		t.Error("InUse has created a file")
	}
	var over atomic.Bool
	var askers sync.WaitGroup
	for range 2 {
		askers.Go(func() {
			for !over.Load() {
				InUse(dir)
			}
		})
	}
	for range 100 {
		lock, err := LockDir(dir)
		if err != nil {
			t.Error(err)
			break
		}
		if !InUse(dir) {
			t.Error("InUse is false for a locked directory, want true")
		}
		if _, err := LockDir(dir); err == nil {
			t.Error("the second lock succeeded, want an error")
		}
		lock.Close()
	}
	over.Store(true)
	askers.Wait()
}
