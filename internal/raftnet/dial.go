// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/util/wait"
)

// headStart is how long a dial to one address runs by itself before the next
// address is tried in parallel.
const headStart = 100 * time.Millisecond

// open is like dial, but has a fallback for a dial that fails or hangs. The
// member that is being dialed may itself have opened a connection for this
// member to use (see Net.Offer), and open then tries that connection. If the
// fallback does not work either, open returns the dial's error.
func (n *Net) open(ctx context.Context, class byte, id string, at target) (*connection, Identity, error) {
	dialing, cancel := context.WithCancel(ctx)
	defer cancel()
	n.spawn(func() {
		defer cancel()
		for wait.Sleep(dialing, headStart) && !n.hasOffer(id) {
		}
	})
	cn, remote, err := n.dial(dialing, class, id, at)
	if err != nil {
		if cn := n.openOffered(ctx, class, id); cn != nil {
			return cn, cn.remote, nil
		}
	}
	return cn, remote, err
}

// dial opens a connection and performs the handshake. If at.addr is set, dial
// uses only that address. Otherwise it tries all known addresses of the member
// with the given ID. If the handshake fails after the peer has announced its
// identity, dial returns that identity along with the error.
func (n *Net) dial(ctx context.Context, class byte, id string, at target) (*connection, Identity, error) {
	if n.cfg.Transport == nil {
		return nil, Identity{}, ErrNoTransport
	}
	outer := ctx
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Load.Stretch(openTimeout))
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()

	var o dialResult
	if at.addr != "" {
		o = n.openAt(ctx, class, id, at)
	} else if addrs, err := n.cfg.Resolve(ctx, id); err == nil {
		o = n.dialFirst(ctx, class, id, addrs)
	} else {
		o.err = fmt.Errorf("resolve: %w", err)
	}
	if o.err == nil {
		return o.cn, o.remote, nil
	}
	if refused, ok := errors.AsType[*RefusedError](o.err); ok {
		n.cfg.Refused(o.remote, o.addr, refused)
	}
	return nil, o.remote, n.preferCause(outer, o.err)
}

// dialResult is the outcome of a dial.
type dialResult struct {
	cn     *connection // nil if err is set
	addr   string
	remote Identity
	err    error
}

func (n *Net) openAt(ctx context.Context, class byte, id string, at target) dialResult {
	addr := at.addr
	if at.ip.IsValid() {
		ctx = socket.Via(ctx, at.ip)
	}
	conn, err := n.cfg.Transport.Dial(ctx, addr)
	if err != nil {
		n.logDistrust(addr, false, err)
		return dialResult{addr: addr, err: fmt.Errorf("dial %s: %w", addr, socket.Normalize(err))}
	}
	cn := newConn(conn)
	if err := n.openOn(ctx, cn, class, id); err != nil {
		n.logDistrust(addr, false, err)
		return dialResult{addr: addr, remote: cn.remote, err: fmt.Errorf("open stream to %s: %w", addr, err)}
	}
	n.learnRoute(cn, addr)
	return dialResult{cn: cn, addr: addr, remote: cn.remote}
}

// openOn performs the dialer's side of the handshake on cn, and closes cn if
// the handshake fails.
func (n *Net) openOn(ctx context.Context, cn *connection, class byte, id string) error {
	cn.class, cn.load = class, n.cfg.Load
	if !n.track(cn) {
		cn.close()
		return ErrClosed
	}
	stop := context.AfterFunc(ctx, func() { cn.conn.SetDeadline(past) })
	err := n.dialHandshake(ctx, cn, id)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		n.drop(cn)
	}
	return err
}

// dialFirst dials each of addrs, followed by the address of the member's last
// handshake (its route), and returns the first connection that reaches the
// member. The dials are staggered but overlap, so an address that is dead, or
// that now belongs to another member, does not hold up the other addresses. If
// the member restarts in the meantime and a handshake reveals its new address,
// that address is dialed too.
func (n *Net) dialFirst(ctx context.Context, class byte, id string, addrs []string) dialResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, returned := make(chan dialResult), make(chan struct{})
	defer close(returned)
	try := func(at target) {
		o := n.openAt(ctx, class, id, at)
		select {
		case results <- o:
		case <-returned:
			if o.cn != nil {
				n.drop(o.cn)
			}
		}
	}
	var targets []target
	for _, addr := range addrs {
		targets = append(targets, target{addr: addr})
	}
	known := n.route(id)
	if known.addr != "" && !slices.Contains(targets, known.target) {
		targets = append(targets, known.target)
	}
	last := dialResult{err: ErrClosed}
	for begun, ended := 0, 0; ; {
		if r := n.route(id); r.addr != "" && r.incarnation != known.incarnation {
			known, targets = r, append(targets, r.target)
		}
		if ended == len(targets) {
			return last
		}
		if begun < len(targets) {
			at := targets[begun]
			if !n.spawn(func() { try(at) }) {
				return last
			}
			begun++
		}
		// Try the next address after headStart, or as soon as a dial fails.
		select {
		case <-time.After(headStart):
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
}

// rankError helps dialFirst choose which error to return when all of a member's
// addresses have failed. It scores the error from one address, and the highest
// score wins. An error scores higher the more it reveals about the member with
// the given ID.
func rankError(err error, id string) int {
	var refused *RefusedError
	var identity *IdentityError
	switch {
	case errors.As(err, &refused) && refused.ID == id:
		return 3 // the member is at this address, and rejects us
	case errors.As(err, &identity), refused != nil:
		return 1 // a different member is at this address
	case errors.Is(err, syscall.ECONNREFUSED):
		return 0
	}
	return 2 // the member may be at this address
}
