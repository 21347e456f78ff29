// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// write handles a KindWrite request. If the request is newer than the session's
// last applied write, the method proposes the transaction. Any other request is
// one that the client is resending after a reconnect. Such a request is not
// proposed again, but is answered from the outcomes in the session's record.
func (c *server) write(q Request, size int) {
	p := &Reply{ID: q.ID}
	if q.ID > c.history.Last {
		if err := c.propose(&q, p, size); err != nil {
			c.reply(p, err)
		}
		return
	}
	if out, ok := c.history.Outcome(q.ID); ok {
		c.setOutcome(&q, p, out)
	} else { // no other reply has this code; see call.overtaken
		p.Code, p.Reason = state.ErrUnavailable, "a member refused it, and then the connection was lost"
	}
	c.reply(p, nil)
}

func (c *server) setOutcome(q *Request, p *Reply, out state.Outcome) {
	p.Outcome = c.s.Explain(q.Ops, int(q.N), out)
	p.Reason = p.Outcome.Reason
}

// propose submits a transaction without waiting for it. If propose returns nil,
// the reply p is sent later, when the outcome is known.
func (c *server) propose(q *Request, p *Reply, size int) error {
	if q.N < 0 || q.N > int64(len(q.Ops)) || !state.OnlyChecks(q.Ops[:q.N]) {
		return refuse(state.ErrBadArguments, "a guard is not a check")
	}
	w, steps := session.Write{Op: "txn", Number: q.ID, Acked: q.Acked, Async: true}, q.Ops[q.N:]
	if len(steps) == 1 {
		w.Op = steps[0].Kind.String()
	}
	if q.N > 0 {
		w.Guard = &session.Guard{Checks: q.Ops[:q.N]}
	}
	began := c.begin()
	w.Late = func(out state.Outcome, err error) {
		c.end(q.Kind, began)
		defer c.countWrite(-1, -size)
		// The outcome is unknown, and only the session's record can reveal it.
		// Close the connection, so that the client attaches again and resends
		// the write.
		if zkerr.MaybeApplied(err) {
			c.cancel(err)
			return
		}
		if err == nil && needsFailover(out.Code) {
			err = out.Code
		}
		c.setOutcome(q, p, out)
		if c.complete(p, err) {
			c.conn.Send(p)
		}
	}
	counted := c.countWrite(1, size)
	if !counted {
		w.Refused = refuse(state.ErrThrottled, "one client has too many writes under way")
	}
	_, err := c.s.Write(c.ctx, &w, len(steps), func(i int) *state.Op { return &steps[i] })
	if err != nil {
		c.end(q.Kind, began)
		if counted {
			c.countWrite(-1, -size)
		}
	}
	return err
}

// countWrite adds n writes and size bytes to the counts of writes in progress.
// Both are negative when a write finishes. If a new write would exceed the
// client's limits, countWrite returns false and changes nothing.
func (c *server) countWrite(n, size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The limits have some slack, because a client may receive a reply and send
	// its next write before the finished write has been subtracted here.
	if n > 0 && (c.writes > maxWrites || c.writeBytes > 2*requestLimit(c.s.Limits)) {
		return false
	}
	c.writes, c.writeBytes = c.writes+n, c.writeBytes+size
	if c.writes == 0 {
		wait.Signal(c.idle)
	}
	return true
}
