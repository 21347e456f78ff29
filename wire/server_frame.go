// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/binary"
	"errors"
	"io"
	"sync"

	"github.com/zk/zk/internal/zkproto"
)

// frames splits a connection's input into frames, which are the length-prefixed
// messages of ZooKeeper's protocol. To keep idle connections cheap, it normally
// reads into a small embedded array, and switches to a larger buffer only for a
// long frame or a burst of requests.
type frames struct {
	from  io.Reader
	limit int          // the maximum length of a frame
	arm   func() error // sets the read deadline; called before each read that may block

	small [256]byte
	buf   []byte // small[:], a buffer from readPool, or a larger one for a long frame
	r, w  int    // buf[r:w] has been read but not yet consumed
	burst bool   // the last read filled the buffer, so more is probably waiting
}

// readChunk is the size of the buffers in readPool.
const readChunk = 16 << 10

var readPool = sync.Pool{New: func() any { return new([readChunk]byte) }}

// next returns the next frame, without its length prefix. The result is valid
// only until the following call. next returns zkproto.ErrFrameTooLarge if the
// frame's length is negative or exceeds f.limit, and io.EOF at the end of the
// stream.
func (f *frames) next() ([]byte, error) {
	if err := f.need(4); err != nil {
		return nil, err
	}
	n := int(int32(binary.BigEndian.Uint32(f.buf[f.r:])))
	if n < 0 || n > f.limit {
		return nil, zkproto.ErrFrameTooLarge
	}
	if err := f.need(4 + n); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	frame := f.buf[f.r+4 : f.r+4+n]
	f.r += 4 + n
	return frame, nil
}

// peek returns the next n bytes without consuming them; n is at most 256.
func (f *frames) peek(n int) ([]byte, error) {
	if err := f.need(n); err != nil {
		return nil, err
	}
	return f.buf[f.r : f.r+n], nil
}

// buffered returns the bytes that have been read from the connection but not
// yet consumed.
func (f *frames) buffered() []byte { return f.buf[f.r:f.w] }

// need reads until n bytes are buffered.
func (f *frames) need(n int) error {
	for f.w-f.r < n {
		f.room(n)
		if err := f.arm(); err != nil {
			return err
		}
		m, err := f.from.Read(f.buf[f.w:])
		f.w += m
		f.burst = f.w == len(f.buf) && f.w <= readChunk
		if err != nil && f.w-f.r < n {
			return err
		}
	}
	return nil
}

// room makes space in the buffer for another read from the connection. n is the
// total number of bytes that the caller needs.
//
// A client must not be able to make the server allocate memory just by
// announcing a long frame. A buffer therefore grows only when it is full of
// received data. A buffer that is at least as large as a pooled buffer grows to
// at most twice its size at a time.
func (f *frames) room(n int) {
	have := f.w - f.r
	switch {
	case have == 0 && len(f.buf) != len(f.small) && !f.burst:
		f.release()
	case have == 0:
		f.r, f.w = 0, 0
	case f.r > 0:
		copy(f.buf, f.buf[f.r:f.w])
		f.r, f.w = 0, have
	}
	if f.buf == nil {
		f.buf = f.small[:]
	}
	switch {
	case len(f.buf) == len(f.small) && (f.burst || have == len(f.small)):
		f.replace(readPool.Get().(*[readChunk]byte)[:])
	case f.w == len(f.buf):
		f.replace(make([]byte, min(2*len(f.buf), max(n, readChunk))))
	}
	f.burst = false
}

// replace switches to the buffer buf, and copies the unconsumed bytes into it.
func (f *frames) replace(buf []byte) {
	f.w = copy(buf, f.buf[f.r:f.w])
	old := f.buf
	f.buf, f.r = buf, 0
	recycle(old)
}

// release discards the buffered bytes, frees any larger buffer and switches
// back to f.small.
func (f *frames) release() {
	old := f.buf
	f.buf, f.r, f.w, f.burst = f.small[:], 0, 0, false
	recycle(old)
}

// recycle returns b to readPool if b has the size of the pool's buffers.
func recycle(b []byte) {
	if len(b) == readChunk {
		readPool.Put((*[readChunk]byte)(b))
	}
}
