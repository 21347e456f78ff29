// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// write proposes a transaction, unless the session's record has its outcome.
func (c *server) write(q *Request, size int) {
	p := &Reply{ID: q.ID}
	if q.ID > c.history.Last {
		if err := c.propose(q, p, size); err != nil {
			c.reply(p, err)
		}
		return
	}
	if out, ok := c.history.Outcome(q.ID); ok {
		c.setOutcome(q, p, out)
	} else { // no other reply has this code, see call.overtaken
		p.Code, p.Reason = state.ErrUnavailable, "a member refused it, and then the connection was lost"
	}
	c.reply(p, nil)
}

func (c *server) setOutcome(q *Request, p *Reply, out state.Outcome) {
	p.Outcome = c.s.Explain(q.Ops, int(q.N), out)
	p.Reason = p.Outcome.Reason
}

// propose starts a transaction. Unless it fails, p is sent with the outcome.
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
		if zkerr.MaybeApplied(err) { // only the session's record can tell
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

// countWrite adds to the writes in progress, unless that exceeds their limits.
func (c *server) countWrite(n, size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A client may send the next write before its reply is counted here.
	if n > 0 && (c.writes > maxWrites || c.writeBytes > 2*requestLimit(c.s.Limits)) {
		return false
	}
	c.writes, c.writeBytes = c.writes+n, c.writeBytes+size
	if c.writes == 0 {
		wait.Signal(c.idle)
	}
	return true
}
