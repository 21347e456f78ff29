// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// serveMode says which requests the server currently accepts: none, only reads,
// or all.
type serveMode uint8

const (
	servingNothing serveMode = iota
	servingReadOnly
	servingAll
)

// serveState holds the server's current serveMode, and tracks whether the
// member has a leader.
type serveState struct {
	mu      sync.Mutex // guards the fields below
	mode    serveMode
	changed chan struct{}      // closed when mode changes; nil unless Server.Ready is waiting
	led     context.Context    // canceled shortly after the member has lost its leader
	unled   context.CancelFunc // cancels led
}

func (s *serveState) now() serveMode {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mode
}

// watch returns the current mode. If the mode is not servingAll, it also
// returns a channel that is closed when the mode next changes.
func (s *serveState) watch() (serveMode, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mode != servingAll && s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.mode, s.changed
}

// set sets the mode, and reports whether the mode has changed.
func (s *serveState) set(mode serveMode) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mode == mode {
		return false
	}
	s.mode = mode
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	return true
}

// setHasLeader records whether the member has a leader. Passing false cancels
// the contexts that withLeader has returned.
func (s *serveState) setHasLeader(is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.led != nil && s.led.Err() == nil {
		if !is {
			s.unled()
		}
	} else if is {
		s.led, s.unled = context.WithCancel(context.Background())
	}
}

// withLeader returns a child of ctx that is canceled when the member loses its
// leader. The handshake uses it to give up early, because the connecting client
// is then better off trying another member.
func (s *serveState) withLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.led, cancel)
	return ctx, func() { stop(); cancel() }
}

// readOnlyAfter is how long the member must have been without a leader before a
// server with Server.ReadOnly begins to serve read-only clients (SS-26).
const readOnlyAfter = 2 * time.Second

// watchEvery is the interval at which the server checks its connections for
// suspended sessions (see conn.endIfSuspended).
const watchEvery = 500 * time.Millisecond

// trackLeader runs for the lifetime of the server, and sets the serving mode
// according to whether the member has a leader:
//
//   - Once the member has a leader and is up to date, the server serves all
//     requests.
//   - If the member loses its leader, the server keeps serving for LeaderGrace,
//     and then stops serving.
//   - If Server.ReadOnly is set and the member stays without a leader, the
//     server resumes in read-only mode. This happens once both LeaderGrace and
//     readOnlyAfter have passed since the leader was lost, and only if the
//     member can serve reads.
func (s *Server) trackLeader() {
	grace := s.LeaderGrace
	if grace == 0 {
		grace = 2 * time.Second
	}
	known := make(chan bool, 1) // holds only the latest report of whether there is a leader
	s.work.Go(func() {
		for info, err := range s.Member.Roles(s.life) {
			if err != nil {
				return
			}
			select {
			case <-known:
			default:
			}
			known <- info.Leader != ""
		}
		<-s.Member.Done()
		s.registry.stop()
		s.registry.endConns(errNoLeader)
	})
	if s.Hold != nil {
		select {
		case <-s.Hold:
		case <-s.Member.Done():
		case <-s.life.Done():
		}
	}
	ready := make(chan error, 1)
	asking := false                         // a call of Member.Ready is running
	without := time.NewTimer(max(grace, 0)) // fires after the grace period, then when reads may be served
	briefly := time.NewTimer(catchUp)       // fires if there is no leader for longer than a handover takes
	poll := time.NewTicker(watchEvery)
	defer func() {
		without.Stop()
		briefly.Stop()
		poll.Stop()
		s.state.setHasLeader(false)
	}()
	leader, inGrace := false, true
	for {
		select {
		case now := <-known:
			if now == leader {
				continue // Only the role or the term has changed, which is common during an election.
			}
			leader = now
			if leader {
				s.state.setHasLeader(true)
				briefly.Stop()
				without.Stop()
				if !asking {
					asking = true
					s.work.Go(func() { ready <- s.Member.Ready(s.life) })
				}
			} else {
				inGrace = true
				briefly.Reset(catchUp)
				without.Reset(max(grace, 0))
			}
		case err := <-ready:
			asking = false
			if err == nil && leader {
				s.setMode(servingAll)
			} else if leader && s.life.Err() == nil && s.Member.Err() == nil {
				asking = true
				s.work.Go(func() { ready <- s.Member.Ready(s.life) })
			}
		case <-briefly.C:
			if !leader {
				s.state.setHasLeader(false)
			}
		case <-without.C:
			switch {
			case leader:
			case inGrace:
				inGrace = false
				s.setMode(servingNothing)
				without.Reset(readOnlyAfter - min(max(grace, 0), readOnlyAfter))
			case s.ReadOnly && s.canRead():
				s.setMode(servingReadOnly)
			}
		case <-poll.C:
			for _, c := range s.registry.listConns() {
				c.endIfSuspended()
			}
		case <-s.Member.Done():
			s.setMode(servingNothing)
			return
		case <-s.life.Done():
			return
		}
	}
}

// canRead reports whether the member can serve reads without waiting. A member
// that has restarted usually cannot until it has had a leader, so the answer
// need not be checked again while there is none.
func (s *Server) canRead() bool {
	noWait, cancel := context.WithCancel(s.life)
	cancel()
	if s.Member.View(noWait, func(*zk.View) error { return nil }) != nil {
		s.log.Warn("no read-only service: this member has not caught up since it started")
		return false
	}
	return true
}

// Ready blocks until the server serves both reads and writes, which requires
// that the member has a leader and is up to date.
//
// If ctx is done first, Ready returns the context's error. If the server or its
// member stops first, Ready returns the same error as [Server.Serve], such as
// [ErrServerClosed].
func (s *Server) Ready(ctx context.Context) error {
	if s.Member == nil {
		return errNoMember
	}
	s.start()
	for {
		if s.registry.isClosing() {
			return s.stopError()
		}
		mode, changed := s.state.watch()
		if mode == servingAll {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.life.Done():
			return s.stopError()
		case <-s.Member.Done():
			return s.stopError()
		}
	}
}

// setMode switches the server to mode, and closes the connections whose
// sessions were established in a different mode (OP-60, SS-30).
func (s *Server) setMode(mode serveMode) {
	if !s.state.set(mode) {
		return
	}
	if mode == servingAll {
		s.work.Go(s.announce)
	}
	s.log.Info("service", "now", [...]string{"none", "read-only", "all"}[mode])
	for _, c := range s.registry.listConns() {
		c.endUnlessServed(mode)
	}
}

// endUnlessServed closes the connection if it has a session that the server
// does not serve in the given mode. A read-only connection is served only in
// servingReadOnly, and any other connection only in servingAll.
func (c *conn) endUnlessServed(mode serveMode) {
	c.mu.Lock()
	hasSession, readOnly := c.listener != nil || c.upgraded, c.readOnly
	c.mu.Unlock()
	if hasSession && (mode == servingNothing || readOnly != (mode == servingReadOnly)) {
		c.end(errNoLeader)
	}
}

// endIfSuspended closes the connection if the client is still sending requests,
// but its session is suspended because the leader has not confirmed the
// session's lease. The client then reconnects, and may find a member that can
// reach the leader (D15).
func (c *conn) endIfSuspended() {
	c.mu.Lock()
	session, readOnly := c.session, c.readOnly
	c.mu.Unlock()
	if session != nil && !readOnly && session.State() == zk.StateSuspended &&
		time.Since(c.usage.lastContact()) < session.Timeout()/3 {
		c.end(errSuspended)
	}
}
