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
			return nil, Identity{}, n.explain(outer, fmt.Errorf("resolve: %w", err))
		}
	}
	var o opened
	if len(addrs) == 1 {
		o = n.openAt(ctx, class, id, addrs[0])
	} else {
		o = n.race(ctx, class, id, addrs)
	}
	if o.err == nil {
		return o.s, o.remote, nil
	}
	if refused, ok := errors.AsType[*RefusedError](o.err); ok {
		n.cfg.Refused(refused)
	}
	return nil, o.remote, n.explain(outer, o.err)
}

// opened is what came of a dial.
type opened struct {
	s      *stream // nil with an error
	remote Identity
	err    error
}

func (n *Net) openAt(ctx context.Context, class byte, id, addr string) opened {
	conn, err := n.cfg.Transport.Dial(ctx, addr)
	if err != nil {
		n.noteDistrust(addr, false, err)
		return opened{err: fmt.Errorf("dial %s: %w", addr, err)}
	}
	s := newStream(conn)
	s.class = class
	if !n.track(s) {
		s.close()
		return opened{err: ErrClosed}
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(past) })
	err = n.greet(ctx, s, id)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		n.noteDistrust(addr, false, err)
		n.drop(s)
		return opened{remote: s.remote, err: fmt.Errorf("open stream to %s: %w", addr, err)}
	}
	n.mu.Lock()
	n.at[s.remote.ID] = addr
	n.mu.Unlock()
	return opened{s: s, remote: s.remote}
}

// lastAddr returns where a member has answered last, "" if it never has.
func (n *Net) lastAddr(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at[id]
}

// race opens a stream at whichever address the member answers first. An address
// where somebody else is, or nobody, does not hold up the others.
func (n *Net) race(ctx context.Context, class byte, id string, addrs []string) opened {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan opened, len(addrs))
	var won atomic.Bool
	try := func(addr string) {
		o := n.openAt(ctx, class, id, addr)
		if o.s != nil && won.Swap(true) {
			n.drop(o.s)
			return // another one came first, and its caller has left
		}
		results <- o
	}
	last := opened{err: ErrClosed}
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
			if ended++; ended == 1 || tells(o.err, id) > tells(last.err, id) {
				last = o
			}
		}
	}
	return last
}

// tells ranks the errors of several addresses by what they say about a member.
func tells(err error, id string) int {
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
