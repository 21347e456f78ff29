// SPDX-License-Identifier: Apache-2.0

package busyfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// AwaitDescriptor repeats call for as long as the process or the system has no file
// descriptor left, and wanted is true. To its caller that looks like a disk that hangs.
func AwaitDescriptor(wanted func() bool, call func() error) error {
	for {
		err := call()
		if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
			return err
		}
		time.Sleep(10 * pause)
		if !wanted() {
			return err
		}
	}
}

// Abs returns a name for path that stays valid after os.Chdir. It returns path itself
// if that is "", or if the working directory has no name that the process may use.
func Abs(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	if runtime.GOOS == "windows" {
		if abs, err := filepath.Abs(path); err == nil {
			return abs
		}
		return path
	}
	// filepath.Abs trusts $PWD. If that has a symbolic link, ".." would lead elsewhere.
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return path
	}
	return filepath.Join(dir, path)
}
