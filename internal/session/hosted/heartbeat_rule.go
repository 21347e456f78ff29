// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"time"

	"github.com/zk/zk/internal/ensemble"
)

// renewal is the decision whether a heartbeat renews a particular session.
type renewal int

const (
	renew    renewal = iota
	postpone         // wait until the leader has responded and this member has caught up
	skip
)

// renewalFacts holds all inputs to the decision whether to renew a session
// (D61).
type renewalFacts struct {
	lag     time.Duration // how far this member is behind the leader
	current bool          // the last heartbeat got a response, and this member has applied the zxid in it

	timeout             time.Duration
	suspended, external bool
	tried               time.Duration // how long we have tried to renew the suspended session with this leader
}

// decide chooses whether the next heartbeat renews a session. The aim is to
// keep a session alive only while its owner can use its locks, because the
// session would otherwise only prevent others from acquiring those locks.
//
// Renewing a suspended session is risky. Suppose that the heartbeat reaches the
// leader, but the response is lost. The leader then keeps the session and its
// locks alive, while on this member the session stays suspended and cannot use
// the locks. Two rules limit this risk:
//
//   - The member tries to renew a suspended session only once the member is up
//     to date.
//   - The member stops trying after three quarters of the session's timeout,
//     which is enough for three heartbeats. This rule does not apply to the
//     session of an external client.
func (f renewalFacts) decide() renewal {
	switch {
	case f.suspended && !f.current:
		return postpone
	case lagsTooFar(f.lag, f.timeout), f.suspended && !f.external && f.tried >= f.timeout*3/4:
		return skip
	}
	return renew
}

// lagsTooFar reports whether a member has fallen so far behind the leader that
// it must stop renewing a session with the given timeout. That is the case once
// the lag reaches ensemble.MaxLag or half the timeout, whichever is shorter.
//
// The limit depends on the timeout so that a lagging member does not block
// other sessions for too long. Its session expires early enough for the others
// to get its locks within three times the session's timeout.
func lagsTooFar(lag, timeout time.Duration) bool { return lag >= min(ensemble.MaxLag, timeout/2) }

// revival records when the heartbeater first tried to renew a suspended session
// with the leader of the given term. The zero value means that it has not tried
// yet.
type revival struct {
	term  uint64
	began time.Time
}

func (r revival) tried(term uint64) time.Duration {
	if r.began.IsZero() || r.term != term {
		return 0
	}
	return time.Since(r.began)
}
