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

// lockName is the file whose lock is the directory's. It stays when the lock
// is gone: removing it would let two processes lock two files of that name.
const lockName = "LOCK"

// LockDir makes the directory if it is not there, makes its path durable, and
// locks it until what it returns is closed. A directory that is locked already,
// in this process too, is a *LockedError at once.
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

// dirLock is a locked file. Its Close frees the lock at once.
type dirLock struct{ *os.File }

// errHeld is lockFile's error if the lock is already held.
var errHeld = errors.New("held")

// writePID writes this process's id into the lock file.
func writePID(f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err := f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return err
}

// readPID returns the process id in the lock file, or 0 if there is none yet.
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

// makeTopDir makes a member's directory. It makes every name on the way to it
// durable, even those that it has not created.
func makeTopDir(fsys fileSystem, path string) error {
	if err := mkdirAll(fsys, path); err != nil {
		return err
	}
	ancestors, err := fsys.ancestors(path)
	if err != nil {
		return err
	}
	return syncAll(ancestors, func(dir string) error {
		// A directory that cannot be synced at all is not the member's business.
		err := fsys.folder(dir).sync()
		if err != nil && !errors.Is(err, os.ErrPermission) && !errors.Is(err, errors.ErrUnsupported) &&
			!errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.EROFS) {
			return err
		}
		return nil
	})
}

// explainUnsupported names the cause if err says that the file system lacks a feature.
// The system's own text, such as "invalid argument", points elsewhere.
func explainUnsupported(feature string, err error) error {
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENODEV) || errors.Is(err, syscall.ENOLCK) ||
		errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("the file system does not support %s: "+
			"put the directory on a local disk or a volume, and not in a shared folder: %w", feature, err)
	}
	return err
}

// makeDir makes a directory in a member's directory, and its name durable.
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

// osFiles is the file system of the operating system.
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
