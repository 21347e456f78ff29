// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
)

var lockCommand = testproc.Role("lock", lockAndWait)

// lockAndWait locks a directory, reports that, and holds the lock until its
// input ends.
func lockAndWait(dir string) error {
	lock, err := LockDir(dir)
	if err != nil {
		return err
	}
	fmt.Println("locked")
	io.Copy(io.Discard, os.Stdin)
	return lock.Close()
}

func held(t *testing.T, dir string, pid int) {
	t.Helper()
	_, err := LockDir(dir)
	locked, ok := errors.AsType[*LockedError](err)
	if !ok || locked.PID != pid || !strings.Contains(err.Error(), strconv.Itoa(pid)) {
		t.Fatalf("a locked directory: %v, want a LockedError that names process %d", err, pid)
	}
}

// A directory is locked against this process and every other. It is free again
// when its holder closes it or dies.
func TestLockExcludesAllProcesses(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	lock, err := LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	held(t, dir, os.Getpid())
	if out := testproc.Run(t, lockCommand(dir)).Stderr; !strings.Contains(out, strconv.Itoa(os.Getpid())) {
		t.Errorf("another process: %s, want it to name process %d", out, os.Getpid())
	}
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}
	for _, end := range []func(*testproc.Process){
		func(p *testproc.Process) { p.Stdin.Close() },
		(*testproc.Process).Kill,
	} {
		p := testproc.Start(t, lockCommand(dir))
		if line := p.Line(t); line != "locked" {
			t.Fatalf("got %v, want \"locked\"", line)
		}
		held(t, dir, p.Pid())
		end(p)
		p.Wait(t)
		lock, err := LockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		lock.Close()
	}
}

// If the lock file has no complete process id, the holder is reported as
// "another process".
func TestLockWithoutPIDNamesNoHolder(t *testing.T) {
	name := filepath.Join(t.TempDir(), lockName)
	for text, pid := range map[string]int{"": 0, "12": 0, "12\n": 12, "x\n": 0, "-3\n": 0, "12\n13\n": 0} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := readPID(name); got != pid {
			t.Errorf("%q: got %d, want %v", text, got, pid)
		}
	}
	if readPID(name+"x") != 0 || !strings.Contains((&LockedError{Path: "p"}).Error(), "another process") {
		t.Error("without a process id, want 0 and an error that says \"another process\"")
	}
}

// Missing directories are created, accessible only to their owner. A file in
// their place is an error.
func TestMissingDirectoriesAreCreated(t *testing.T) {
	dir := t.TempDir()
	deep := filepath.Join(dir, "a", "b", "c")
	if err := makeTopDir(osFiles{}, deep); err != nil {
		t.Fatal(err)
	}
	for p := deep; p != dir; p = filepath.Dir(p) {
		info, err := os.Stat(p)
		if err != nil {
			t.Fatal(err)
		}
		if runtime.GOOS != "windows" && info.Mode().Perm() != 0o700 {
			t.Errorf("%s has mode %v, want 0700", p, info.Mode())
		}
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, p := range []string{file, filepath.Join(file, "below")} {
		if _, err := LockDir(p); !errors.Is(err, syscall.ENOTDIR) {
			t.Errorf("%s: got %v, want ENOTDIR", p, err)
		}
	}
}

// The directories above a member's are synced, even if it is reached through a
// link.
func TestAncestorsFollowSymlinks(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("directories cannot be synced")
	}
	dir := t.TempDir()
	link, member := filepath.Join(dir, "link"), filepath.Join(dir, "a", "b", "member")
	if err := errors.Join(os.MkdirAll(member, 0o700), os.Symlink(member, link)); err != nil {
		t.Fatal(err)
	}
	got, err := osFiles{}.ancestors(link)
	if err != nil || len(got) < 3 {
		t.Fatalf("got %v, %v, want at least 3 directories", got, err)
	}
	for i, want := range []string{filepath.Join(dir, "a", "b"), filepath.Join(dir, "a"), dir} {
		a, err1 := os.Stat(got[i])
		b, err2 := os.Stat(want)
		if err := errors.Join(err1, err2); err != nil || !os.SameFile(a, b) {
			t.Errorf("%s is not %s: %v", got[i], want, err)
		}
	}
}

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
