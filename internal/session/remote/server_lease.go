// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"math/rand/v2"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

// lease returns the time that is left on the member's own lease for the
// session, or 0 if the session is not active.
func (c *server) lease() time.Duration {
	if c.s.State() != session.Active {
		return 0
	}
	return time.Until(c.s.Deadline())
}

// renew answers a client's request for a new lease. The member holds its own
// lease for the session, which its regular heartbeats extend. If at least half
// of that lease remains, renew replies immediately. Otherwise it first has the
// leader confirm the session. A client that gets no reply in time moves to
// another member.
func (c *server) renew(id uint64) {
	c.s.Touch()
	if left := c.lease(); left >= (c.s.Timeout-c.s.Margin)/2 {
		c.answerRenewal(&Reply{ID: id, N: int64(left), Names: c.changedMembers()}, nil)
		return
	}
	if c.confirming.Swap(true) {
		c.cancel(ErrMalformed) // a client may have only one renewal in flight
		return
	}
	c.answerRenewal(&Reply{ID: id, More: true}, nil)
	c.work.Go(func() {
		p, err := &Reply{ID: id}, c.s.Confirm(c.ctx)
		if state.CodeOf(err) == state.ErrSessionExpired { // a killed session keeps the rest of its lease
			err = nil
		} else {
			p.N = int64(c.lease())
		}
		c.confirming.Store(false)
		c.answerRenewal(p, err)
	})
}

func (c *server) answerRenewal(p *Reply, err error) {
	if !c.complete(p, err) {
		return
	}
	p.Stale = c.s.Stale()
	// The reply may overtake queued events, so it must not carry a zxid, which
	// would tell the client that it has received them.
	if !c.conn.Drained() {
		p.Zxid = 0
	}
	c.conn.SendAhead(p)
}

// maxMembers is the maximum number of member addresses that are sent to a
// client. In a larger ensemble, each client gets its own random selection.
const maxMembers = 16

// changedMembers returns the addresses at which clients can reach the members.
// It returns nil if the configuration has not changed since the client was last
// told, or if the client may not read the config znode.
func (c *server) changedMembers() (addrs []string) {
	c.replica.ReadAny(func(t *state.State) {
		n, code := t.Get(state.ConfigPath, c.s.Identities())
		if code != 0 || n.Data() == c.config {
			return
		}
		c.config = n.Data()
		for _, i := range rand.Perm(len(t.Servers)) {
			if m := t.Member(t.Servers[i].ID); m != nil && m.Client != "" && len(addrs) < maxMembers {
				addrs = append(addrs, m.Client)
			}
		}
	})
	return addrs
}
