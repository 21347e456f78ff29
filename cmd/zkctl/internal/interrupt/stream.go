// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"bytes"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// grace is how long zkctl still waits after a signal for I/O that should
// complete anyway, such as printing an error message.
const grace = time.Second

// maxChunk is the maximum size of one read, and of one write to anything but a
// regular file. It limits how much data an abandoned call can still transfer
// after a signal.
const maxChunk = 32 << 10

// await runs call in a goroutine and returns its result. If a signal arrives
// first, await returns context.Canceled and leaves the goroutine running,
// because there is no portable way to cancel a system call that is blocked on a
// terminal or a pipe.
//
// If patient returns true after a signal, await gives the call up to grace to
// finish before abandoning it.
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

// finishing reports whether zkctl's final command has declared that the signals
// received so far are not a failure (see [Accept]). From then on, a signal does
// not abort I/O immediately. The extra time lets that command print its result,
// and lets zkctl read the end of the script.
func finishing() bool {
	mu.Lock()
	defer mu.Unlock()
	return accepted
}

// Reader wraps r so that a signal makes a blocked Read fail. The underlying
// read is not canceled, and may still consume data from r.
func Reader(r io.Reader) io.Reader { return reader{r} }

type reader struct{ from io.Reader }

func (r reader) Read(p []byte) (int, error) {
	own := make([]byte, min(len(p), maxChunk)) // a private buffer, because an abandoned read must not write to p
	n, err := await(finishing, func() (int, error) { return r.from.Read(own) })
	return copy(p, own[:n]), err
}

// TextReader is like [Reader], but also guards against text that Ctrl-C has
// truncated. Use it for text whose format does not reveal a truncation.
//
// Ctrl-C might kill the program that writes the text to a pipe, and the input
// then seems to end normally. If the input ends in the middle of a line, the
// returned reader therefore waits briefly for a signal, and fails if one
// arrives.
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

// Writer wraps w so that a signal makes a blocked Write fail. The underlying
// write is not canceled, so its data may still reach w.
func Writer(w io.Writer) io.Writer { return &writer{to: w} }

// MessageWriter is like [Writer], for messages that the user should see even
// after a signal. After a signal, a write fails only if w blocks for a second.
func MessageWriter(w io.Writer) io.Writer { return &writer{to: w, messages: true} }

type writer struct {
	to       io.Writer
	messages bool
	blocked  atomic.Bool // a write was abandoned, so waiting for later writes is pointless
}

func (w *writer) patient() bool { return (w.messages || finishing()) && !w.blocked.Load() }

func (w *writer) Write(p []byte) (written int, err error) {
	size := maxChunk
	if len(p) > size && IsRegular(w.to) { // write all at once, or another process could append in between
		size = len(p)
	}
	for chunk := range slices.Chunk(p, size) {
		own := bytes.Clone(chunk) // a copy, because an abandoned write must not keep using p
		n, err := await(w.patient, func() (int, error) { return w.to.Write(own) })
		written += n
		w.blocked.Store(err != nil)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// OpenFile opens an existing file. Opening a named pipe blocks until its other
// end is opened, so OpenFile gives up if a signal arrives.
func OpenFile(name string, flag int) (*os.File, error) {
	ctx := Context()
	return await(finishing, func() (*os.File, error) {
		f, err := os.OpenFile(name, flag, 0)
		if err == nil && ctx.Err() != nil && !finishing() { // the caller has already given up
			f.Close()
			return nil, ctx.Err()
		}
		return f, err
	})
}

// IsStream reports whether name is a pipe, a terminal or another device. Unlike
// a regular file, such a stream may block, and its data can be read only once.
func IsStream(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

// ReadFile is like os.ReadFile, but if name is a pipe or a device, a signal
// aborts the read.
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
