// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"bytes"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/wait"
)

// grace is how long a call may take if it still matters after a signal.
const grace = time.Second

// maxChunk bounds one read, or one write to a stream, and so what goes on after a signal.
const maxChunk = 32 << 10

// await returns the result of call, or abandons it at a signal. No portable way
// cancels a system call that waits for a terminal or a pipe.
//
// After a signal, the call still gets some time if patient says so.
func await[T any](patient func() bool, call func() (T, error)) (none T, err error) {
	ctx := Context()
	if ctx.Err() != nil && !patient() {
		return none, ctx.Err()
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
	}
	if patient() {
		select {
		case err := <-done:
			return result, err
		case <-time.After(grace):
		}
	}
	return none, ctx.Err()
}

// finishing reports whether the last command has accepted the signals. It may still
// print its result, and its script may be at its end.
func finishing() bool {
	mu.Lock()
	defer mu.Unlock()
	return accepted
}

// Reader returns a reader that fails at a signal. The read that it abandons may
// still take data from r.
func Reader(r io.Reader) io.Reader { return reader{r} }

type reader struct{ from io.Reader }

func (r reader) Read(p []byte) (int, error) {
	own := make([]byte, min(len(p), maxChunk)) // an abandoned read must not have p
	n, err := await(finishing, func() (int, error) { return r.from.Read(own) })
	return copy(p, own[:n]), err
}

// TextReader is Reader for data that has no mark at its end. If that comes in the
// middle of a line, it first makes sure that no signal has cut it off.
func TextReader(r io.Reader) io.Reader {
	if IsRegular(r) {
		return Reader(r)
	}
	return &textReader{from: Reader(r)}
}

// IsRegular reports whether a reader or a writer is a regular file.
func IsRegular(stream any) bool {
	f, ok := stream.(interface{ Stat() (os.FileInfo, error) })
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

type textReader struct {
	from    io.Reader
	midLine bool
}

func (r *textReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if n > 0 {
		r.midLine = p[n-1] != '\n'
	}
	if ctx := Context(); err == io.EOF && r.midLine && !wait.Sleep(ctx, signalLag) {
		return n, ctx.Err()
	}
	return n, err
}

// Writer returns a writer that fails at a signal. The write that it abandons may
// still reach w.
func Writer(w io.Writer) io.Writer { return &writer{to: w} }

// MessageWriter is Writer for what the user should also see after a signal. It
// then only fails if w blocks for a second.
func MessageWriter(w io.Writer) io.Writer { return &writer{to: w, messages: true} }

type writer struct {
	to       io.Writer
	messages bool
	blocked  atomic.Bool // a write was abandoned, so the next ones would wait in vain
}

func (w *writer) patient() bool { return (w.messages || finishing()) && !w.blocked.Load() }

func (w *writer) Write(p []byte) (written int, err error) {
	size := maxChunk
	if len(p) > size && IsRegular(w.to) { // another process may append to it between two writes
		size = len(p)
	}
	for chunk := range slices.Chunk(p, size) {
		own := bytes.Clone(chunk) // an abandoned write must not have p
		n, err := await(w.patient, func() (int, error) { return w.to.Write(own) })
		written += n
		w.blocked.Store(err != nil)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// OpenFile opens an existing file. A named pipe waits for its other end, or for
// a signal.
func OpenFile(name string, flag int) (*os.File, error) {
	ctx := Context()
	return await(finishing, func() (*os.File, error) {
		f, err := os.OpenFile(name, flag, 0)
		if err == nil && ctx.Err() != nil && !finishing() { // nobody waits for it any more
			f.Close()
			return nil, ctx.Err()
		}
		return f, err
	})
}

// IsStream reports whether name is a pipe, a terminal or another device. Unlike
// a file, that may block, and gives its data only once.
func IsStream(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

// ReadFile is os.ReadFile, but a signal ends the wait for a stream.
func ReadFile(name string) ([]byte, error) {
	if !IsStream(name) {
		return os.ReadFile(name)
	}
	f, err := OpenFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(TextReader(f))
}
