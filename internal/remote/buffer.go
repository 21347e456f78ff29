// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"math/bits"
	"sync"
)

// pools[i] has arrays of idleBuffer<<i bytes, up to 2 MiB. Each size has its own
// pool, so that small messages keep no large array from the garbage collector.
var pools [12]sync.Pool

// poolFor returns the index of the first pool whose arrays have size bytes.
func poolFor(size int) int { return bits.Len(uint(max(size, 1)-1) / idleBuffer) }

// buffer is a queue of bytes in borrowed memory. So a busy connection makes no
// garbage, and an idle one keeps nothing. The zero value is empty.
//
// After reserve or release, another connection may write over earlier slices of b.
type buffer struct {
	b        []byte  // its user appends to it, and cuts from its front
	borrowed *[]byte // b is a part of it, unless append has outgrown it
}

// reserve makes room for n more bytes.
func (f *buffer) reserve(n int) {
	if cap(f.b)-len(f.b) >= n {
		return
	}
	var next buffer
	size := len(f.b) + max(n, len(f.b)/4) // a queue that stays long is not moved for each message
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

// release empties the buffer, and gives its memory back.
func (f *buffer) release() {
	if f.borrowed != nil {
		pools[poolFor(cap(*f.borrowed))].Put(f.borrowed)
	}
	*f = buffer{}
}
