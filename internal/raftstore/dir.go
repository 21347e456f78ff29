// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// lockName is the name of the file that a member locks to get exclusive use of
// its directory. The file is not removed when the lock is released, because two
// processes could then each lock a different file with this name.
const lockName = "LOCK"

// LockDir creates the directory at path if it is missing, makes the path
// durable, and locks the directory until the returned Closer is closed. If the
// directory is already locked, by this process or by another, LockDir returns a
// *LockedError without waiting.
func LockDir(path string) (io.Closer, error) {
	if err := makeTopDir(osFiles{}, path); err != nil {
		return nil, err
	}
	name := filepath.Join(path, lockName)
	f, err := lockFile(name)
	if errors.Is(err, errHeld) {
		return nil, &LockedError{Path: name, PID: readPID(name)}
	}
	if err != nil {
		return nil, err
	}
	if err := writePID(f); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return dirLock{f}, nil
}

// dirLock is the open lock file of a directory. Closing it releases the lock
// immediately.
type dirLock struct{ *os.File }

// errHeld is returned by lockFile if the lock is already held.
var errHeld = errors.New("held")

// writePID writes the ID of this process into the lock file.
func writePID(f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err := f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return err
}

// readPID returns the process ID in the lock file, or 0 if the holder has not
// written it yet.
func readPID(name string) int {
	b, err := os.ReadFile(name)
	if err != nil {
		return 0
	}
	line, whole := strings.CutSuffix(string(b), "\n")
	pid, err := strconv.Atoi(line)
	if !whole || err != nil || pid < 0 {
		return 0
	}
	return pid
}

// makeTopDir creates a member's directory if it is missing. It then syncs the
// directories above it, including those that already existed, so that the whole
// path survives a crash.
func makeTopDir(fsys fileSystem, path string) error {
	if err := mkdirAll(fsys, path); err != nil {
		return err
	}
	ancestors, err := fsys.ancestors(path)
	if err != nil {
		return err
	}
	return syncAll(ancestors, func(dir string) error {
		// Ignore errors that mean that this ancestor cannot be synced at all,
		// for example because it is read-only. Such a directory is outside the
		// member's control.
		err := fsys.folder(dir).sync()
		if err != nil && !errors.Is(err, os.ErrPermission) && !errors.Is(err, errors.ErrUnsupported) &&
			!errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.EROFS) {
			return err
		}
		return nil
	})
}

// explainUnsupported wraps err with an explanation if err indicates that the
// file system does not support the given feature. The operating system's own
// message, such as "invalid argument", would mislead the operator. Other errors
// are returned unchanged.
func explainUnsupported(feature string, err error) error {
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENODEV) || errors.Is(err, syscall.ENOLCK) ||
		errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("the file system does not support %s: "+
			"put the directory on a local disk or a volume, and not in a shared folder: %w", feature, err)
	}
	return err
}

// makeDir creates a subdirectory of a member's directory if it is missing, and
// syncs the parent so that the subdirectory survives a crash.
func makeDir(fsys fileSystem, path string) (folder, error) {
	if err := mkdirAll(fsys, path); err != nil {
		return nil, err
	}
	return fsys.folder(path), fsys.folder(filepath.Dir(filepath.Clean(path))).sync()
}

func mkdirAll(fsys fileSystem, path string) error {
	err := fsys.mkdir(path)
	if above := filepath.Dir(filepath.Clean(path)); errors.Is(err, os.ErrNotExist) && above != path {
		if err = mkdirAll(fsys, above); err == nil {
			err = fsys.mkdir(path)
		}
	}
	return err
}

// osFiles implements fileSystem with the operating system's real files.
type osFiles struct{}

func (osFiles) folder(path string) folder { return &directory{dir: path} }

func (osFiles) mkdir(path string) error {
	info, err := os.Stat(path)
	switch {
	case err == nil && !info.IsDir():
		return &os.PathError{Op: "mkdir", Path: path, Err: syscall.ENOTDIR}
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	if err := os.Mkdir(path, 0o700); !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}
