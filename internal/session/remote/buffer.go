// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"math/bits"
	"sync"
)

// pools[i] holds byte arrays of size idleBuffer<<i, up to 2 MiB. Each size has
// its own pool, so that small messages do not keep large arrays in use and
// prevent them from being garbage collected.
var pools [12]sync.Pool

// poolFor returns the index of the first pool whose arrays have at least size
// bytes.
func poolFor(size int) int { return bits.Len(uint(max(size, 1)-1) / idleBuffer) }

// buffer is a byte queue whose memory is borrowed from the shared pools, so
// that a busy connection produces no garbage and an idle connection holds no
// memory. The zero value is an empty buffer.
//
// Slices of b become invalid after a call to reserve or release, because
// another connection may then reuse the memory.
type buffer struct {
	b        []byte  // the queue; the caller appends to it and consumes from its front
	borrowed *[]byte // the pooled array that backs b, unless append has outgrown it
}

// reserve makes room for n more bytes.
func (f *buffer) reserve(n int) {
	if cap(f.b)-len(f.b) >= n {
		return
	}
	var next buffer
	size := len(f.b) + max(n, len(f.b)/4) // grow by at least a quarter, to avoid a copy for each message
	if i := poolFor(size); i >= len(pools) {
		next.b = make([]byte, 0, size)
	} else {
		if next.borrowed, _ = pools[i].Get().(*[]byte); next.borrowed == nil {
			next.borrowed = new(make([]byte, 0, idleBuffer<<i))
		}
		next.b = *next.borrowed
	}
	next.b = append(next.b, f.b...)
	f.release()
	*f = next
}

// release empties the buffer, and returns its memory to the pool.
func (f *buffer) release() {
	if f.borrowed != nil {
		pools[poolFor(cap(*f.borrowed))].Put(f.borrowed)
	}
	*f = buffer{}
}
