// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/zk/zk/internal/wait"
)

// headStart is how long one address may take before the next is tried as well.
const headStart = 100 * time.Millisecond

// open is dial. If that fails or hangs, it uses a connection that the member has
// offered. Errors are those of the dial.
func (n *Net) open(ctx context.Context, class byte, id, addr string) (*stream, Identity, error) {
	dialing, cancel := context.WithCancel(ctx)
	defer cancel()
	n.spawn(func() {
		defer cancel()
		for wait.Sleep(dialing, headStart) && !n.hasOffer(id) {
		}
	})
	s, remote, err := n.dial(dialing, class, id, addr)
	if err != nil {
		if s := n.openOffered(ctx, class, id); s != nil {
			return s, s.remote, nil
		}
	}
	return s, remote, err
}

// dial dials a member, by id or at an address, and does the handshake. It
// returns the peer's identity, if that was announced, even with an error.
func (n *Net) dial(ctx context.Context, class byte, id, addr string) (*stream, Identity, error) {
	if n.cfg.Transport == nil {
		return nil, Identity{}, ErrNoTransport
	}
	outer := ctx
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()

	addrs := []string{addr}
	if addr == "" {
		var err error
		if addrs, err = n.cfg.Resolve(ctx, id); err != nil {
			return nil, Identity{}, n.preferCause(outer, fmt.Errorf("resolve: %w", err))
		}
	}
	var o dialResult
	if len(addrs) == 1 {
		o = n.openAt(ctx, class, id, addrs[0])
	} else {
		o = n.dialFirst(ctx, class, id, addrs)
	}
	if o.err == nil {
		return o.s, o.remote, nil
	}
	if refused, ok := errors.AsType[*RefusedError](o.err); ok {
		n.cfg.Refused(refused)
	}
	return nil, o.remote, n.preferCause(outer, o.err)
}

// dialResult is the outcome of a dial.
type dialResult struct {
	s      *stream // nil with an error
	remote Identity
	err    error
}

func (n *Net) openAt(ctx context.Context, class byte, id, addr string) dialResult {
	conn, err := n.cfg.Transport.Dial(ctx, addr)
	if err != nil {
		n.logDistrust(addr, false, err)
		return dialResult{err: fmt.Errorf("dial %s: %w", addr, err)}
	}
	s := newStream(conn)
	if err := n.openOn(ctx, s, class, id); err != nil {
		n.logDistrust(addr, false, err)
		return dialResult{remote: s.remote, err: fmt.Errorf("open stream to %s: %w", addr, err)}
	}
	n.mu.Lock()
	n.lastAddrs[s.remote.ID] = addr
	n.mu.Unlock()
	return dialResult{s: s, remote: s.remote}
}

// openOn does the dialler's handshake on s, and closes it if that fails.
func (n *Net) openOn(ctx context.Context, s *stream, class byte, id string) error {
	s.class = class
	if !n.track(s) {
		s.close()
		return ErrClosed
	}
	stop := context.AfterFunc(ctx, func() { s.conn.SetDeadline(past) })
	err := n.dialHandshake(ctx, s, id)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		n.drop(s)
	}
	return err
}

// lastAddr returns where a member has answered last, "" if it never has.
func (n *Net) lastAddr(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lastAddrs[id]
}

// dialFirst dials all addresses, staggered, and returns the first stream that
// reaches the member. A dead address, or one with another member, does not
// delay the others.
func (n *Net) dialFirst(ctx context.Context, class byte, id string, addrs []string) dialResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult, len(addrs))
	var won atomic.Bool
	try := func(addr string) {
		o := n.openAt(ctx, class, id, addr)
		if o.s != nil && won.Swap(true) {
			n.drop(o.s)
			return // another address won, and the caller has returned
		}
		results <- o
	}
	last := dialResult{err: ErrClosed}
	for begun, ended := 0, 0; ended < len(addrs); {
		var next <-chan time.Time
		if begun < len(addrs) {
			addr := addrs[begun]
			if !n.spawn(func() { try(addr) }) {
				return last
			}
			begun++
			next = time.After(headStart)
		}
		// Try the next address after headStart, or at once after a failure.
		select {
		case <-next:
		case o := <-results:
			if o.err == nil {
				return o
			}
			ended++
			if ended == 1 || rankError(o.err, id) > rankError(last.err, id) {
				last = o
			}
		}
	}
	return last
}

// rankError ranks the error of one address by how much it says about the
// member.
func rankError(err error, id string) int {
	var refused *RefusedError
	var identity *IdentityError
	switch {
	case errors.As(err, &refused) && refused.ID == id:
		return 3 // the member is there, and rejects us
	case errors.As(err, &identity), refused != nil:
		return 1 // another member is there
	case errors.Is(err, syscall.ECONNREFUSED):
		return 0
	}
	return 2 // it may be there
}
