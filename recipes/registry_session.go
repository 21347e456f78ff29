// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
)

const (
	// sessionPatience is how long picks wait for a new session after the
	// Provider's session has ended. After that they use the Provider's last
	// list of instances.
	sessionPatience = time.Second

	// sessionAttempt bounds one background wait for a new session, so that a
	// Provider that is never closed does not leak a goroutine.
	sessionAttempt = time.Minute
)

// nextSession waits in the background for a new session after a Provider's
// session has ended. No session can be opened without a quorum, so picks must
// not block on that wait. The zero value is ready for use.
type nextSession struct {
	last atomic.Pointer[zk.Session] // the session on which the Provider last read its instances

	mu     sync.Mutex // guards the fields below
	closed bool
	since  time.Time // when the wait began; zero once the source has returned a session or an error
	cancel context.CancelFunc
	done   chan struct{} // closed when the current attempt ends; nil if there is none
}

// used records that the Provider has read its list of instances on the session
// s.
func (n *nextSession) used(s *zk.Session) {
	if last := n.last.Load(); last == nil || last.ID() != s.ID() {
		n.last.Store(s)
	}
}

// pending reports whether the Provider is between sessions, and should
// therefore pick from the instances that it last read. Once the Provider's
// session has ended, pending waits for src to return a new session or an error.
// It returns true if src has returned neither within sessionPatience of first
// being asked.
func (n *nextSession) pending(ctx context.Context, src zk.SessionSource) bool {
	if last := n.last.Load(); last == nil || last.Err() == nil || ctx == nil {
		return false
	}
	done, since := n.attempt(src)
	if done == nil {
		return true
	}
	select {
	case <-done:
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.since.Equal(since) // n.since is unchanged only if src has not answered
	case <-time.After(sessionPatience - time.Since(since)):
		return true
	case <-ctx.Done():
		return false
	}
}

// attempt starts waiting in the background for src to return a session, unless
// such a wait is already in progress. It returns a channel that is closed when
// the attempt ends, and the time at which the waiting began. If the close
// method has been called, attempt starts nothing and returns a nil channel.
func (n *nextSession) attempt(src zk.SessionSource) (done <-chan struct{}, since time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, since
	}
	if n.done != nil {
		return n.done, n.since
	}
	if n.since.IsZero() {
		n.since = time.Now()
	}
	ctx, cancel := context.WithTimeout(context.Background(), sessionAttempt)
	n.cancel, n.done = cancel, make(chan struct{})
	go func() {
		defer cancel()
		_, err := src.Session(ctx)
		n.mu.Lock()
		defer n.mu.Unlock()
		if err == nil || ctx.Err() == nil {
			n.since = time.Time{}
		}
		close(n.done)
		n.done = nil
	}()
	return n.done, n.since
}

// close cancels the current attempt, if there is one, and waits for it to end.
func (n *nextSession) close() {
	n.mu.Lock()
	n.closed = true
	cancel, done := n.cancel, n.done
	n.mu.Unlock()
	if done != nil {
		cancel()
		<-done
	}
}
