// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"os"
	"path/filepath"
	"syscall"

	"github.com/zk/zk/internal/platform/busyfile"
)

const sharingViolation = syscall.Errno(32)

// lockFile opens a file in a sharing mode that keeps all other handles,
// including those of this process, from writing to it. The lock lasts until the
// file is closed or the process ends. Unlike a byte-range lock, this mode still
// lets others read the holder's process ID from the file.
//
// If a reader has opened the file in a mode that excludes writers, as InUse
// does briefly, lockFile waits for that reader.
func lockFile(name string) (*os.File, error) {
	return busyfile.Retry(func() (*os.File, error) { return tryLockFile(name) })
}

func tryLockFile(name string) (*os.File, error) {
	path, err := syscall.UTF16PtrFromString(name)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	h, err := syscall.CreateFile(path, syscall.GENERIC_READ|syscall.GENERIC_WRITE, syscall.FILE_SHARE_READ, nil,
		syscall.OPEN_ALWAYS, syscall.FILE_ATTRIBUTE_NORMAL, 0)
	if err == sharingViolation && admitsReaders(name) && InUse(filepath.Dir(name)) {
		return nil, errHeld
	}
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(h), name), nil
}

// admitsReaders helps to find out who is holding the lock file, by reporting
// whether the file can be opened for reading. If a member holds the file,
// reading is possible. If another program has opened the file exclusively, it
// is not.
func admitsReaders(name string) bool {
	f, err := os.Open(name)
	return err == nil && f.Close() == nil
}

// InUse reports whether a member has locked dir. The probe does not make a
// concurrent call of lockFile fail, because lockFile retries.
func InUse(dir string) bool {
	path, err := syscall.UTF16PtrFromString(filepath.Join(dir, lockName))
	if err != nil {
		return false
	}
	h, err := syscall.CreateFile(path, syscall.GENERIC_READ, syscall.FILE_SHARE_READ, nil, syscall.OPEN_EXISTING,
		syscall.FILE_ATTRIBUTE_NORMAL, 0)
	if err == nil {
		syscall.CloseHandle(h)
	}
	return err == sharingViolation
}

// SyncDir does nothing on Windows, which has no way to sync a directory. Its
// file systems record renames in their journal.
func SyncDir(string) error { return nil }

// ancestors returns no directories, because Windows cannot sync any of them.
func (osFiles) ancestors(string) ([]string, error) { return nil, nil }
