// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"
)

// headStart is how long one address may take before the next is tried as well.
const headStart = 100 * time.Millisecond

// open dials a member, by id or at an address, and shakes hands. The identity is
// that of the other end as far as it announced itself, also with an error.
func (n *Net) open(ctx context.Context, class byte, id, addr string) (*stream, Identity, error) {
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

// dialResult is what came of a dial.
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
	s.class = class
	if !n.track(s) {
		s.close()
		return dialResult{err: ErrClosed}
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(past) })
	err = n.dialHandshake(ctx, s, id)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		n.logDistrust(addr, false, err)
		n.drop(s)
		return dialResult{remote: s.remote, err: fmt.Errorf("open stream to %s: %w", addr, err)}
	}
	n.mu.Lock()
	n.lastAddrs[s.remote.ID] = addr
	n.mu.Unlock()
	return dialResult{s: s, remote: s.remote}
}

// lastAddr returns where a member has answered last, "" if it never has.
func (n *Net) lastAddr(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lastAddrs[id]
}

// dialFirst opens a stream at whichever address the member answers first. An address
// where somebody else is, or nobody, does not hold up the others.
func (n *Net) dialFirst(ctx context.Context, class byte, id string, addrs []string) dialResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult, len(addrs))
	var won atomic.Bool
	try := func(addr string) {
		o := n.openAt(ctx, class, id, addr)
		if o.s != nil && won.Swap(true) {
			n.drop(o.s)
			return // another one came first, and its caller has left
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
		select { // the next one is tried beside those that take long, and at once where one has failed
		case <-next:
		case o := <-results:
			if o.err == nil {
				return o
			}
			if ended++; ended == 1 || rankError(o.err, id) > rankError(last.err, id) {
				last = o
			}
		}
	}
	return last
}

// rankError ranks the errors of several addresses by what they say about a member.
func rankError(err error, id string) int {
	var refused *RefusedError
	var identity *IdentityError
	switch {
	case errors.As(err, &refused) && refused.ID == id:
		return 3 // it is there, and objects
	case errors.As(err, &identity), refused != nil:
		return 1 // somebody else is there
	case errors.Is(err, syscall.ECONNREFUSED):
		return 0
	}
	return 2 // it may be there
}
