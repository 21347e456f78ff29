// SPDX-License-Identifier: Apache-2.0

package memnet

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// window is how many unread bytes one direction of a connection holds
	// before Write blocks. It models a socket's buffers.
	window = 1 << 20

	// small is the size up to which consecutive chunks are merged, so that a
	// write of a few bytes does not cost a hundred bytes of bookkeeping. It is
	// also the chunk size on a link with limited bandwidth.
	small = 4 << 10
)

// flow is one direction of a connection. The network's mutex guards its fields.
type flow struct {
	link
	rng    *rand.Rand
	moved  signal    // wakes the flow's reader and writer when its state changes
	chunks []chunk   // unread data, in order of sending and of arrival time
	bytes  int       // bytes sent but not read, including lost bytes
	last   time.Time // when the last chunk, or the writer's close, arrives
	busy   time.Time // with limited bandwidth, when the link finishes sending the queued data
	lost   bool      // a chunk was lost, so nothing more arrives
	ended  bool      // the writing end was closed
	unread bool      // the reading end was closed, so data is discarded
	reset  bool
}

// chunk is a piece of data that arrives as a whole.
type chunk struct {
	data []byte
	due  time.Time // the arrival time; zero means immediately
}

func newFlow(l link, rng *rand.Rand) *flow { return &flow{link: l, rng: rng} }

// arrivesLocked reports whether data, and the writer's close, can currently
// reach the reader.
func (f *flow) arrivesLocked(n *Network) bool { return !f.lost && !n.stalledLocked(f.from, f.to) }

// sendLocked sends as much of p as fits into the window, and returns the number
// of bytes sent.
func (f *flow) sendLocked(n *Network, p []byte) int {
	k := min(len(p), window-f.bytes)
	if k <= 0 {
		return 0
	}
	f.lost = f.lost || n.losesLocked(f.rng)
	f.bytes += k
	if f.lost || f.unread {
		return k
	}
	size := k
	if n.bandwidth[f.link] > 0 { // split the data, so that its start arrives long before its end
		size = small
	}
	for data := range slices.Chunk(p[:k], size) {
		f.addLocked(data, f.dueLocked(n, len(data)))
	}
	return k
}

func (f *flow) addLocked(data []byte, due time.Time) {
	if i := len(f.chunks) - 1; i >= 0 && f.chunks[i].due.Equal(due) && len(f.chunks[i].data)+len(data) <= small {
		f.chunks[i].data = append(f.chunks[i].data, data...)
		return
	}
	f.chunks = append(f.chunks, chunk{data: slices.Clone(data), due: due})
	if len(f.chunks) == 1 {
		f.moved.broadcast()
	}
}

// dueLocked returns the arrival time of a chunk of size bytes that is sent now.
func (f *flow) dueLocked(n *Network, size int) time.Time {
	d := n.delayLocked(f.link, f.rng)
	if rate := n.bandwidth[f.link]; rate > 0 {
		sending := max(time.Until(f.busy), 0) + time.Duration(size)*time.Second/time.Duration(rate)
		f.busy, d = time.Now().Add(sending), d+sending
	}
	if d > 0 {
		if due := time.Now().Add(d); due.After(f.last) {
			f.last = due
		}
	}
	return f.last
}

// takeLocked copies the data that has arrived into p, and returns the number of
// bytes. If nothing has arrived yet, it returns 0 and the arrival time of the
// next chunk, if there is one.
func (f *flow) takeLocked(p []byte) (k int, due time.Time) {
	for k < len(p) && len(f.chunks) > 0 {
		c := &f.chunks[0]
		if !reached(c.due) {
			due = c.due
			break
		}
		part := copy(p[k:], c.data)
		k += part
		c.data = c.data[part:]
		if len(c.data) == 0 {
			*c = chunk{}
			f.chunks = f.chunks[1:]
		}
	}
	if f.bytes >= window && k > 0 {
		f.moved.broadcast()
	}
	f.bytes -= k
	return k, due
}

// discardLocked discards the unread data.
func (f *flow) discardLocked() { f.chunks = nil }

// reached reports whether t is not in the future.
func reached(t time.Time) bool { return t.IsZero() || !time.Now().Before(t) }
