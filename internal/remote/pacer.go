// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"encoding/binary"
	"math"
	"time"
)

// frameKind is in the top three bits of the four bytes that begin a frame. The
// other bits are a length. The old version of the protocol has only frameMessage.
type frameKind uint32

const (
	frameMessage frameKind = 0 // a message, or its last part
	framePart    frameKind = 1 // any other part
	frameAhead   frameKind = 2 // a message that has overtaken others
	frameAsk     frameKind = 3 // no body: acknowledge this many bytes once you have taken them
	frameAck     frameKind = 4 // no body: the answer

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

// The bounds of the bytes that one end of a connection has in the network.
const (
	minFlight = 16 << 10
	maxFlight = 4 << 20
)

// pacer keeps a connection's messages out of the network until that can deliver
// them soon. Sockets and proxies would take megabytes at once, and on a slow link
// a renewal would wait behind them for longer than the lease lasts (RS-14).
type pacer struct {
	delay time.Duration // that bytes in the network may add; 0 turns the pacer off

	flight  int     // bytes that were sent and not acknowledged
	unasked int     // those of them that no frameAsk has named
	recent  float64 // bytes that were acknowledged, fading away with delay
	at      time.Time
}

// limit returns how many bytes may be in flight: about what the link has
// delivered in the last delay. So it doubles with each round trip on a fast link,
// and starts low again after a pause.
func (p *pacer) limit() int {
	if p.recent >= 1 {
		now := time.Now()
		p.recent, p.at = p.recent*math.Exp(-float64(now.Sub(p.at))/float64(p.delay)), now
	}
	return int(min(minFlight+p.recent, maxFlight))
}

// acknowledged notes a frameAck.
func (p *pacer) acknowledged(n int) {
	if p.delay > 0 {
		p.limit()
		n = min(n, p.flight)
		p.flight, p.recent, p.at = p.flight-n, p.recent+float64(n), time.Now()
	}
}

// room returns the most bytes that take appends, if n are queued. It may go beyond
// the limit by one part, and adds a few heads.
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

// take appends to out what may be sent now of queued, which has whole messages.
// It cuts long ones into parts, and returns the rest.
func (p *pacer) take(out, queued []byte) (_, rest []byte) {
	if p.delay == 0 {
		return append(out, queued...), nil
	}
	limit := p.limit()
	part := limit / 4 // so that acknowledgements come in while more is on its way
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

// ask appends a frameAsk if it has at least n bytes to name.
func (p *pacer) ask(out []byte, n int) []byte {
	if p.unasked >= n {
		out, p.unasked = appendHead(out, frameAsk, p.unasked), 0
	}
	return out
}
