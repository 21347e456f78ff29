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
	// sessionPatience is how long the end of a session may hold up the picks of a
	// Provider that has a list.
	sessionPatience = time.Second

	// sessionAttempt bounds one wait for the next session, so that a Provider
	// which is never closed leaves nothing behind.
	sessionAttempt = time.Minute
)

// nextSession waits in the background for the session after a Provider's last,
// because without a quorum there is none. The zero value is ready for use.
type nextSession struct {
	last atomic.Pointer[zk.Session] // the one that the list is from

	mu     sync.Mutex // guards the fields below
	closed bool
	since  time.Time // when the wait began; zero after it has had an answer
	cancel context.CancelFunc
	done   chan struct{} // of the attempt that is under way, or nil
}

// used notes that the Provider has a list from s.
func (n *nextSession) used(s *zk.Session) {
	if last := n.last.Load(); last == nil || last.ID() != s.ID() {
		n.last.Store(s)
	}
}

// pending reports whether the last session has ended, and src has not answered in
// time with another or with an error.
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
		return n.since.Equal(since) // since is unchanged only if the attempt got no answer
	case <-time.After(sessionPatience - time.Since(since)):
		return true
	case <-ctx.Done():
		return false
	}
}

// attempt returns the attempt that is under way, or begins one. It returns nil
// after close.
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

// close ends the attempt that is under way, and waits for it.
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
