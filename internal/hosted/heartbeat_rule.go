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
// A heartbeat renews a session at the leader even if the response is lost. A
// suspended session would then stay suspended, and keep locks that its owner
// cannot use. To limit this, the member tries to renew a suspended session only
// once the member is up to date. Unless the session belongs to an external
// client, the member also stops trying after three quarters of the session's
// timeout, which is enough for three heartbeats.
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
// it must stop renewing a session with the given timeout. The limit on the lag
// is ensemble.MaxLag or half the timeout, whichever is shorter. Capping the lag
// at half the timeout makes the session expire early enough for other sessions
// to get its locks within three timeouts.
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
