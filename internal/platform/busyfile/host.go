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

// AwaitDescriptor runs an operation, and retries it while the process or the
// system is out of file descriptors. To the caller, a shortage of descriptors
// therefore looks like a disk that hangs. Before each retry, AwaitDescriptor
// asks the wanted callback whether to continue. If the answer is false, it
// returns the operation's last error.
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

// Abs returns an absolute form of path, which remains valid after os.Chdir. It
// returns path unchanged if path is "", or if the process cannot determine a
// usable path for its working directory.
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
	// Avoid filepath.Abs, which trusts $PWD. If $PWD contains a symbolic link,
	// joining it with a path that begins with ".." would lead to the wrong
	// directory.
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return path
	}
	return filepath.Join(dir, path)
}
