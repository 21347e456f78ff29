// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/zk/zk/internal/socket"
)

// A pool holds the idle connections to one member, and dials when they do not
// suffice. It dials one at a time, because a single broken connection may leave
// many callers waiting.
type pool struct {
	net    *Net
	id     string
	class  byte
	breaks *breaks // shared with the member's other pool

	failed atomic.Bool // the last dial has failed

	mu      sync.Mutex    // never held during I/O
	idle    []*connection // the most recently used at the end
	waiting []chan poolResult
	open    int // idle, lent or being dialled
	dialing bool
	known   bool // has been reached before
	retired bool // keeps no idle connection
}

type poolResult struct {
	cn  *connection
	err error
}

// get takes an idle connection, or waits until one is dialled or put back. It gives
// up after timeout, if that is above zero. An urgent caller waits in front of the others.
func (p *pool) get(ctx context.Context, timeout time.Duration, urgent bool) (*connection, error) {
	p.mu.Lock()
	if cn := p.idleLocked(); cn != nil {
		p.mu.Unlock()
		return cn, nil
	}
	w := make(chan poolResult, 1)
	if urgent {
		p.waiting = slices.Insert(p.waiting, 0, w)
	} else {
		p.waiting = append(p.waiting, w)
	}
	p.mu.Unlock()

	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = p.net.cfg.Load.WithTimeout(ctx, timeout)
		defer cancel()
	}
	p.dial()
	select {
	case l := <-w:
		return l.cn, l.err
	case <-ctx.Done():
	case <-p.net.ctx.Done():
	}
	p.mu.Lock()
	p.waiting = slices.DeleteFunc(p.waiting, func(o chan poolResult) bool { return o == w })
	p.mu.Unlock()
	select {
	case l := <-w: // a connection arrived before we left the queue
		if l.cn != nil {
			p.put(l.cn)
		}
	default:
	}
	if p.net.ctx.Err() != nil {
		return nil, ErrClosed
	}
	return nil, ctx.Err()
}

// idleLocked takes an idle connection, if there is one.
func (p *pool) idleLocked() (cn *connection) {
	if last := len(p.idle) - 1; last >= 0 {
		cn, p.idle = p.idle[last], p.idle[:last]
	}
	return cn
}

// send writes a small request to an idle connection, and returns the connection; nil if
// none is idle. The write does not block, because the peer has read all earlier
// requests.
func (p *pool) send(kind byte, req []byte) *connection {
	p.mu.Lock()
	cn := p.idleLocked()
	p.mu.Unlock()
	if cn != nil {
		cn.setDeadline(inflightTimeout)
		if cn.writeFrame(inflightTimeout, kind, req) != nil {
			p.discard(cn)
			cn = nil
		}
	}
	return cn
}

// put takes a connection back. The first waiting caller gets it.
func (p *pool) put(cn *connection) {
	if cn.spoiled || p.net.unproven(cn) {
		p.discard(cn)
		return
	}
	p.mu.Lock()
	if p.retired && len(p.waiting) == 0 {
		p.mu.Unlock()
		p.discard(cn)
		return
	}
	cn.idleSince = time.Now()
	if len(p.waiting) > 0 {
		p.waiting[0] <- poolResult{cn: cn} // the channel has room, so this does not block
		p.waiting = slices.Delete(p.waiting, 0, 1)
	} else {
		cn.wasIdle = true
		p.idle = append(p.idle, cn)
	}
	p.mu.Unlock()
}

// discard closes a connection that was lent.
func (p *pool) discard(cn *connection) {
	p.net.drop(cn)
	p.mu.Lock()
	p.open--
	p.mu.Unlock()
	p.dial()
}

// flush closes the idle connections.
func (p *pool) flush() {
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.open -= len(idle)
	p.mu.Unlock()
	for _, cn := range idle {
		p.net.drop(cn)
	}
	p.dial()
}

// retire closes the idle connections, and those that come back later. Nothing else
// would, because the Net no longer has the pool.
func (p *pool) retire() {
	p.mu.Lock()
	p.retired = true
	p.mu.Unlock()
	p.flush()
}

// prune closes connections idle for long, all but one.
func (p *pool) prune() {
	p.mu.Lock()
	k := 0
	for k < len(p.idle)-1 && time.Since(p.idle[k].idleSince) > outboundIdle {
		k++
	}
	old := slices.Clone(p.idle[:k])
	p.idle = slices.Delete(p.idle, 0, k)
	p.open -= k
	p.mu.Unlock()
	for _, cn := range old {
		p.net.drop(cn)
	}
}

// dial starts dialling if a caller waits and no dial is in progress.
func (p *pool) dial() {
	p.mu.Lock()
	start := p.wantLocked()
	p.mu.Unlock()
	if start && !p.net.spawn(p.dialAll) {
		p.failAll(ErrClosed)
	}
}

// wantLocked reports whether the caller should dial, and marks that it does.
func (p *pool) wantLocked() bool {
	if p.dialing || len(p.waiting) == 0 || p.open >= maxPoolConns {
		return false
	}
	p.dialing = true
	p.open++
	return true
}

// dialAll dials until no caller waits. It runs on the Net's context, so a
// caller that gives up does not cancel the dial for the others.
func (p *pool) dialAll() {
	for more := true; more; {
		cn, _, err := p.net.open(p.net.ctx, p.class, p.id, target{})
		p.failed.Store(err != nil)
		if errors.Is(socket.Normalize(err), syscall.ECONNRESET) || errors.Is(err, io.EOF) {
			p.breaks.add()
		}
		if err != nil {
			p.mu.Lock()
			known := p.known
			p.mu.Unlock()
			if p.net.ctx.Err() == nil {
				p.net.log.recordError(logKey{id: p.id}, err)
			}
			switch {
			case p.net.ctx.Err() != nil, distrustReason(err) != "": // already logged
			case isRejection(err):
				p.net.log.failed(slog.LevelWarn, logKey{id: p.id}, "handshake with peer failed", err)
			case known:
				p.net.log.unreachable(logKey{id: p.id}, err)
			default: // while an ensemble starts, some are not there yet
				p.net.log.failed(slog.LevelInfo, logKey{id: p.id}, "peer not reached yet", err)
			}
			p.failAll(err)
			return
		}
		p.net.log.recovered(logKey{id: p.id})
		p.mu.Lock()
		p.known = true
		p.dialing = false
		p.mu.Unlock()
		p.put(cn)
		p.mu.Lock()
		more = p.wantLocked()
		p.mu.Unlock()
	}
}

// failAll ends a failed dial, and gives its error to all waiting callers. But a member that
// refuses a dial may only have closed its listener (D38). So the callers go on waiting
// while a connection is lent. If that one breaks, discard dials again.
func (p *pool) failAll(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open--
	p.dialing = false
	if p.open > 0 && errors.Is(socket.Normalize(err), syscall.ECONNREFUSED) {
		return
	}
	for _, w := range p.waiting {
		w <- poolResult{err: err} // the channel has room, so this does not block
	}
	p.waiting = nil
}

// prune periodically closes surplus idle connections.
func (n *Net) prune() {
	tick := time.NewTicker(outboundIdle / 2)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		n.mu.Lock()
		peers := make([]*peer, 0, len(n.peers))
		for _, p := range n.peers {
			peers = append(peers, p)
		}
		n.mu.Unlock()
		for _, p := range peers {
			p.calls.prune()
			p.raft.prune()
		}
	}
}
