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

	"github.com/zk/zk/internal/platform/busyfile"
)

// A file that is visible in a directory is not necessarily durable, because an
// earlier process may have been killed before it synced the directory. This
// package therefore syncs each directory when it opens it, and removes nothing
// until it has found all the files that it needs.

// fileSystem abstracts the file system that holds a member's directory.
type fileSystem interface {
	folder(path string) folder
	mkdir(path string) error                 // succeeds if the directory already exists
	ancestors(path string) ([]string, error) // the directories above path on the same volume
	bolt(path string) (Votes, error)         // opens a votes file, and creates it if it is missing
	probe(path string) error                 // returns a *LockedError if the votes file is in use
}

// folder is a flat collection of files, such as a directory on disk or a map in
// memory.
type folder interface {
	list() ([]string, error)
	create(name string) (writer, error)
	open(name string) (r reader, size int64, err error)
	edit(name string) (editor, error)
	rename(from, to string) error
	remove(name string) error // succeeds if the file does not exist
	sync() error              // makes earlier creations, renames and removals durable
}

// syncFile syncs the named file, to make durable what an earlier process has
// written to it.
func syncFile(f folder, name string) error {
	e, err := f.edit(name)
	if err != nil {
		return err
	}
	return cmp.Or(e.Sync(), e.Close())
}

// maxSyncs is how many files or directories syncAll syncs concurrently.
const maxSyncs = 32

// syncAll calls syncOne for all elements concurrently, up to maxSyncs at a
// time, and returns the first error. Use it for syncs whose order does not
// matter, so that a slow disk can serve several of them with one flush.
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

// adopt syncs the complete temporary file tmp, and durably renames it to name.
//
// adopt is for a complete temporary file that is found after a crash. Such a
// file must not be deleted, because it may be the only copy of its data.
// Suppose that the release of zk that wrote the file renamed it, and then
// relied on it without syncing the directory. A crash can undo that rename, and
// leave the data under the temporary name.
func adopt(f folder, tmp, name string) error {
	if err := syncFile(f, tmp); err != nil {
		return err
	}
	if err := f.rename(tmp, name); err != nil {
		return err
	}
	return f.sync()
}

// editor overwrites parts of an existing file, without changing the file's
// length.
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

// directory implements folder with a directory on disk.
type directory struct {
	dir       string
	inService atomic.Bool
}

// beginService changes what the folder's methods do when the process has run
// out of file descriptors. Before beginService, they return the error.
// Afterwards, they wait until a descriptor is free, because an error would stop
// a running member permanently, whereas waiting only stalls it.
func beginService(f folder) {
	if d, ok := f.(*directory); ok {
		d.inService.Store(true)
	}
}

// endService undoes beginService, so that no call is still waiting for a file
// descriptor after the store has been closed.
func endService(f folder) {
	if d, ok := f.(*directory); ok && d != nil {
		d.inService.Store(false)
	}
}

// withDescriptor runs call, which needs a file descriptor. Between beginService
// and endService, it retries call for as long as no descriptor is available.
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

// editedFile implements editor. The file's length never changes, so Sync needs
// to flush only the data.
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

// withoutRetries returns a view of f whose renames and removals fail
// immediately if another program has the file open. It is for cleanups that
// will be repeated later anyway. Such a cleanup must not delay writes by
// waiting, and a backup program may keep an old file open for minutes.
func withoutRetries(f folder) folder {
	if d, ok := f.(*directory); ok {
		return singleTry{d}
	}
	return f
}

// singleTry is a directory that does not retry a rename or a removal if the
// file is in use.
type singleTry struct{ *directory }

func (d singleTry) rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }

func (d singleTry) remove(name string) error { return unlessMissing(os.Remove(d.path(name))) }

// freeOf returns the free bytes on the volume that holds the folder f. The
// second result is false if the folder is not on a volume, or if the volume
// does not report its free space.
func freeOf(f folder) (bytes int64, known bool) {
	volume, ok := f.(interface{ free() (uint64, bool) })
	if !ok {
		return 0, false
	}
	free, known := volume.free()
	return int64(min(free, 1<<60)), known
}

// memory implements folder in memory, so its files are lost when the process
// ends.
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

// memoryWriter writes a file of a memory folder. The file appears in the folder
// only when the writer is closed.
type memoryWriter struct {
	parts  [][]byte // joined on Close, because a single growing slice would be copied repeatedly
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
