// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"encoding/binary"
	"math"
	"time"
)

// frameKind is the type of a frame. Each frame begins with a four-byte header,
// whose top three bits hold the kind, and whose other bits hold a length.
type frameKind uint32

const (
	frameMessage frameKind = 0 // a whole message, or the last part of a split message
	framePart    frameKind = 1 // any other part of a split message
	frameAhead   frameKind = 2 // a priority message, which may overtake others
	frameAsk     frameKind = 3 // no body; asks the peer to acknowledge this many bytes once it has read them
	frameAck     frameKind = 4 // no body; the response to frameAsk

	headBytes  = 4
	lengthBits = 29
	maxLength  = 1<<lengthBits - 1
)

func appendHead(b []byte, kind frameKind, n int) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(kind)<<lengthBits|uint32(n))
}

func appendFrame(b []byte, kind frameKind, m Message) []byte {
	start := len(b)
	b = m.Append(appendHead(b, kind, 0))
	appendHead(b[:start], kind, len(b)-start-headBytes)
	return b
}

// The pacer's limit on unacknowledged bytes always lies between these bounds.
const (
	minFlight = 16 << 10
	maxFlight = 4 << 20
)

// pacer implements flow control for one direction of a connection. It holds
// messages back until the network can deliver them soon, which it judges by how
// fast the peer acknowledges data.
//
// Without flow control, socket buffers and proxies would accept megabytes at
// once. On a slow link, a lease renewal could then be stuck behind that data
// for longer than the lease lasts (RS-14).
type pacer struct {
	delay time.Duration // how much latency the bytes in flight may add; 0 turns the pacer off

	flight  int     // bytes that were sent and not acknowledged
	unasked int     // the part of flight that no frameAsk has covered yet
	recent  float64 // acknowledged bytes, decaying exponentially with the time constant delay
	at      time.Time
}

// limit returns how many bytes may be in flight, meaning sent but not yet
// acknowledged. The limit is about the number of bytes that the network has
// delivered recently, in a period of length p.delay. As in TCP's slow start,
// the limit doubles with each round trip on a fast network, and starts low
// again after an idle period.
func (p *pacer) limit() int {
	if p.recent >= 1 {
		now := time.Now()
		p.recent, p.at = p.recent*math.Exp(-float64(now.Sub(p.at))/float64(p.delay)), now
	}
	return int(min(minFlight+p.recent, maxFlight))
}

// acknowledged records that the peer has acknowledged n bytes with a frameAck.
func (p *pacer) acknowledged(n int) {
	if p.delay > 0 {
		p.limit()
		n = min(n, p.flight)
		p.flight, p.recent, p.at = p.flight-n, p.recent+float64(n), time.Now()
	}
}

// room returns an upper bound on the number of bytes that p.take will append to
// its output if n bytes are queued. p.take splits long messages into parts, and
// the last part that it appends can exceed the limit on bytes in flight. The
// bound therefore allows for one extra part, and for a few extra frame headers.
func (p *pacer) room(n int) int {
	if p.delay == 0 || n == 0 {
		return n
	}
	limit := p.limit()
	if p.flight >= limit {
		return 0
	}
	return min(n, limit-p.flight+limit/4) + 16*headBytes
}

// take moves as many bytes as may be sent now from the queued slice to the end
// of the out slice. It returns the extended out slice and the bytes that remain
// queued. The queued slice must consist of complete frames. Long messages are
// split into parts.
func (p *pacer) take(out, queued []byte) (_, rest []byte) {
	if p.delay == 0 {
		return append(out, queued...), nil
	}
	limit := p.limit()
	part := limit / 4 // so that acknowledgements arrive while more data is still in flight
	for len(queued) > 0 && p.flight < limit {
		n := int(binary.BigEndian.Uint32(queued))
		if n <= part {
			out, queued = append(out, queued[:headBytes+n]...), queued[headBytes+n:]
		} else {
			out, queued = append(appendHead(out, framePart, part), queued[headBytes:][:part]...), queued[part:]
			appendHead(queued[:0], frameMessage, n-part)
			n = part
		}
		p.flight, p.unasked = p.flight+headBytes+n, p.unasked+headBytes+n
		out = p.ask(out, part)
	}
	return p.ask(out, minFlight/4), queued
}

// ask appends a frameAsk to out if at least n bytes were sent since the last
// frameAsk.
func (p *pacer) ask(out []byte, n int) []byte {
	if p.unasked >= n {
		out, p.unasked = appendHead(out, frameAsk, p.unasked), 0
	}
	return out
}
