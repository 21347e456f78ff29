// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/zk/zk"
)

// leaderTimeout is how long a write request waits while the member knows no
// leader.
const leaderTimeout = 10 * time.Second

var errNoLeader = fmt.Errorf("timed out waiting for a leader: %w", context.DeadlineExceeded)

// withLeaderTimeout returns a context that is canceled once the member has been
// without a leader for the given timeout. There is no time limit while a leader
// is known, because restoring a backup or adding a member may take a long time.
func withLeaderTimeout(ctx context.Context, m *zk.Member, timeout time.Duration) (context.Context, func()) {
	const interval = time.Second
	ctx, cancel := context.WithCancelCause(ctx)
	poll := time.AfterFunc(interval, func() { // most requests finish sooner, and never start this goroutine
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for waited := interval; ctx.Err() == nil; waited += interval {
			if _, ok := m.Leader(); ok {
				waited = 0
			} else if waited >= timeout {
				cancel(errNoLeader)
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() {
		poll.Stop()
		cancel(nil)
	}
}

// runRoute calls the route's handler. It adds the caller's name to the context,
// for the audit log.
//
// A write request fails once the member has been without a leader for the given
// timeout. This timeout does not apply to routes that take a ?wait= parameter,
// because that parameter sets their time limit.
func (c *call) runRoute(timeout time.Duration) error {
	c.r = c.r.WithContext(zk.WithCaller(c.r.Context(), c.caller.Name))
	if c.route.method != http.MethodGet && !c.route.waits() {
		ctx, cancel := withLeaderTimeout(c.r.Context(), c.h.Member, timeout)
		defer cancel()
		c.r = c.r.WithContext(ctx)
	}
	return c.route.serve(c)
}

// closeSession closes s, but returns early if ctx is done. In that case the
// close continues in the background until the session's timeout has passed or
// the member stops.
func closeSession(ctx context.Context, s *zk.Session) error {
	closed := make(chan error, 1)
	go func() { closed <- s.Close() }()
	select {
	case err := <-closed:
		return err
	case <-ctx.Done():
		return &zk.Error{Op: "close session", Code: zk.ErrUnavailable, MaybeApplied: true, Err: context.Cause(ctx)}
	}
}

var errShutdown = reject(http.StatusServiceUnavailable, "ShuttingDown",
	"the server is shutting down: try another member")

// shutdowns detects when the HTTP servers that use the handler shut down, so
// that long-running requests can be ended. http.Server.Shutdown waits for
// requests without canceling them, so an open event stream would otherwise
// block it.
type shutdowns struct {
	mu      sync.Mutex
	servers map[*http.Server]context.Context
}

// contextOf returns a context that is canceled when the server of r begins to
// shut down.
func (s *shutdowns) contextOf(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.servers[server] == nil {
		if s.servers == nil {
			s.servers = map[*http.Server]context.Context{}
		}
		ctx, cancel := context.WithCancel(context.Background())
		server.RegisterOnShutdown(cancel)
		s.servers[server] = ctx
	}
	return s.servers[server]
}

// untilShutdown returns a context derived from the request's context, which is
// also canceled when the server begins to shut down. Only routes that take a
// ?wait= parameter may call it, because c.serving is nil for the others.
func (c *call) untilShutdown() (context.Context, func()) {
	ctx, cancel := context.WithCancel(c.r.Context())
	stop := context.AfterFunc(c.serving, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// lastWriteTimeout is how long an event stream may keep writing after its
// context was canceled.
const lastWriteTimeout = time.Second

// interruptWrites makes writes to the response fail soon after ctx is canceled.
// Without this, an HTTP client that has stopped reading would block a write
// forever. The route must call stop before it returns.
func (c *call) interruptWrites(ctx context.Context) (stop func()) {
	set := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(set)
		http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(lastWriteTimeout))
	})
	return func() {
		if !cancel() {
			<-set
		}
	}
}
