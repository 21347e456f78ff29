// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk/internal/busyfile"
)

// A name that a process sees need not be on the disk: an earlier process may
// have been killed before it synced the directory. So a folder is synced when
// it is opened, and nothing is removed until all needed files are found.

// fileSystem is where a member's directory is.
type fileSystem interface {
	folder(path string) folder
	mkdir(path string) error                 // fine if a directory is there
	ancestors(path string) ([]string, error) // the directories above, on its volume
	bolt(path string) (Votes, error)         // creates the file if it is missing
	probe(path string) error                 // a *LockedError if a program has this bolt file open
}

// folder holds files.
type folder interface {
	list() ([]string, error)
	create(name string) (writer, error)
	open(name string) (r reader, size int64, err error)
	edit(name string) (editor, error)
	rename(from, to string) error
	remove(name string) error // fine if it is not there
	sync() error              // makes what was created, renamed and removed durable
}

// syncFile makes durable what an earlier process has written to a file.
func syncFile(f folder, name string) error {
	e, err := f.edit(name)
	if err != nil {
		return err
	}
	return cmp.Or(e.Sync(), e.Close())
}

// maxSyncs is how many files or directories are synced at once.
const maxSyncs = 32

// syncAll runs syncs whose order does not matter at the same time, so that a slow
// disk can serve them with one flush.
func syncAll[T any](all []T, syncOne func(T) error) (err error) {
	for some := range slices.Chunk(all, maxSyncs) {
		var running []<-chan error
		for _, one := range some {
			running = append(running, spawn(func() error { return syncOne(one) }))
		}
		for _, done := range running {
			err = cmp.Or(err, <-done)
		}
	}
	return err
}

// adopt gives a complete temporary file its name. The release that wrote it may
// have relied on that name without syncing it, and then it is the only copy.
func adopt(f folder, tmp, name string) error {
	if err := syncFile(f, tmp); err != nil {
		return err
	}
	if err := f.rename(tmp, name); err != nil {
		return err
	}
	return f.sync()
}

// editor changes a file in place. Its length stays.
type editor interface {
	io.WriterAt
	io.Closer
	Sync() error
}

type writer interface {
	io.WriteCloser
	Sync() error
}

type reader interface {
	io.ReaderAt
	io.Closer
}

// directory is a folder on disk.
type directory struct {
	dir       string
	inService atomic.Bool
}

// beginService lets a folder wait for file descriptors from now on. An error would
// stop the member for good, whereas a stall ends. Until then a caller gets the error.
func beginService(f folder) {
	if d, ok := f.(*directory); ok {
		d.inService.Store(true)
	}
}

// endService ends those waits, so that none outlives Close.
func endService(f folder) {
	if d, ok := f.(*directory); ok && d != nil {
		d.inService.Store(false)
	}
}

// withDescriptor makes a call that needs a file descriptor.
func (d *directory) withDescriptor(call func() error) error {
	return busyfile.AwaitDescriptor(d.inService.Load, call)
}

func (d *directory) openFile(name string, flag int) (f *os.File, err error) {
	err = d.withDescriptor(func() (err error) {
		f, err = busyfile.OpenFile(d.path(name), flag, 0o600)
		return err
	})
	return f, err
}

func (d *directory) path(name string) string { return filepath.Join(d.dir, name) }

func (d *directory) list() (names []string, err error) {
	var entries []os.DirEntry
	err = d.withDescriptor(func() (err error) {
		entries, err = os.ReadDir(d.dir)
		return err
	})
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (d *directory) create(name string) (writer, error) {
	return d.openFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY)
}

func (d *directory) open(name string) (reader, int64, error) {
	f, err := d.openFile(name, os.O_RDONLY)
	if err != nil {
		return nil, 0, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		f.Close()
		return nil, 0, err
	}
	return f, size, nil
}

func (d *directory) edit(name string) (editor, error) {
	f, err := d.openFile(name, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	return &editedFile{f}, nil
}

// editedFile is a file whose length stays.
type editedFile struct{ f *os.File }

func (e *editedFile) WriteAt(p []byte, at int64) (int, error) { return e.f.WriteAt(p, at) }

func (e *editedFile) Sync() error { return syncData(e.f) }

func (e *editedFile) Close() error { return e.f.Close() }

func (d *directory) rename(from, to string) error { return busyfile.Rename(d.path(from), d.path(to)) }

func (d *directory) remove(name string) error { return unlessMissing(busyfile.Remove(d.path(name))) }

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (d *directory) sync() error { return d.withDescriptor(func() error { return SyncDir(d.dir) }) }

func (d *directory) free() (uint64, bool) { return freeIn(d.dir) }

// withoutRetries returns f for a cleanup that is repeated later if it fails. That
// must not hold up writes, and a backup may keep an old file open for minutes.
func withoutRetries(f folder) folder {
	if d, ok := f.(*directory); ok {
		return singleTry{d}
	}
	return f
}

// singleTry is a directory that does not wait to rename or remove a file in use.
type singleTry struct{ *directory }

func (d singleTry) rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }

func (d singleTry) remove(name string) error { return unlessMissing(os.Remove(d.path(name))) }

// freeOf returns the free bytes of a folder's volume, if it is on one.
func freeOf(f folder) (bytes int64, known bool) {
	volume, ok := f.(interface{ free() (uint64, bool) })
	if !ok {
		return 0, false
	}
	free, known := volume.free()
	return int64(min(free, 1<<60)), known
}

// memory is a folder that ends with the process.
type memory struct {
	mu    sync.Mutex
	files map[string][]byte
}

func (m *memory) list() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(m.files)), nil
}

func (m *memory) create(name string) (writer, error) {
	return &memoryWriter{memory: m, name: name}, nil
}

func (m *memory) open(name string) (reader, int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b, ok := m.files[name]
	if !ok {
		return nil, 0, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return &memoryReader{b}, int64(len(b)), nil
}

func (m *memory) edit(name string) (editor, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return memoryEditor(m.files[name]), nil
}

func (m *memory) rename(from, to string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files[to] = m.files[from]
	delete(m.files, from)
	return nil
}

func (m *memory) remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.files, name)
	return nil
}

func (m *memory) sync() error { return nil }

// memoryWriter is a file that appears when it is closed.
type memoryWriter struct {
	parts  [][]byte // one growing slice would be copied again and again
	memory *memory
	name   string
}

func (w *memoryWriter) Write(p []byte) (int, error) {
	w.parts = append(w.parts, bytes.Clone(p))
	return len(p), nil
}

func (w *memoryWriter) Sync() error { return nil }

func (w *memoryWriter) Close() error {
	data := slices.Concat(w.parts...)
	w.parts = nil
	w.memory.mu.Lock()
	defer w.memory.mu.Unlock()
	w.memory.files[w.name] = data
	return nil
}

type memoryReader struct{ data []byte }

func (r *memoryReader) ReadAt(p []byte, at int64) (int, error) {
	return bytes.NewReader(r.data).ReadAt(p, at)
}

func (r *memoryReader) Close() error { return nil }

type memoryEditor []byte

func (e memoryEditor) WriteAt(p []byte, at int64) (int, error) { return copy(e[at:], p), nil }

func (e memoryEditor) Sync() error { return nil }

func (e memoryEditor) Close() error { return nil }
