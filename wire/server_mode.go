// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// serveMode says which requests the server accepts at present.
type serveMode uint8

const (
	servingNothing serveMode = iota
	servingReadOnly
	servingAll
)

// serveState has the mode, and knows whether the member has a leader.
type serveState struct {
	mu      sync.Mutex // guards the fields below
	mode    serveMode
	changed chan struct{}      // closed when mode changes; nil unless Ready waits for that
	led     context.Context    // ends soon after the member has lost its leader
	unled   context.CancelFunc // cancels led
}

func (s *serveState) now() serveMode {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mode
}

// watch returns the mode. Unless that is servingAll, it also returns a channel
// that is closed at the next change.
func (s *serveState) watch() (serveMode, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mode != servingAll && s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.mode, s.changed
}

// set changes the mode, and reports whether it was another one before.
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

// setHasLeader notes whether the member has a leader.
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

// withLeader returns a context that is canceled when the member loses its
// leader, because a connecting client then does better on another member.
func (s *serveState) withLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.led, cancel)
	return ctx, func() { stop(); cancel() }
}

// readOnlyAfter is for how long there must be no leader before read-only service begins (SS-26).
const readOnlyAfter = 2 * time.Second

// watchEvery is how often the server looks for suspended sessions.
const watchEvery = 500 * time.Millisecond

// trackLeader sets the mode for as long as the server runs. The server serves
// all requests once the member has a leader and is up to date. Without a leader
// it goes on for LeaderGrace, and then serves nothing. With ReadOnly it serves
// reads from readOnlyAfter on.
func (s *Server) trackLeader() {
	grace := s.LeaderGrace
	if grace == 0 {
		grace = 2 * time.Second
	}
	known := make(chan bool, 1) // holds the latest news of whether there is a leader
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
	without := time.NewTimer(max(grace, 0)) // fires when the grace ends, and again when reads may be served
	briefly := time.NewTimer(catchUp)       // fires when an outage has outlasted a transfer of leadership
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
				continue // only the role or the term has changed, as they often do in an election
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
			case s.ReadOnly:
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

// Ready returns once the server serves reads and writes, which means that the
// member has a leader and is up to date. An error says why it stopped waiting:
// ctx has ended, ErrServerClosed, or the member has ended.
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

// setMode changes what is served, and closes the connections that were opened in
// another mode (OP-60, SS-30).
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

// endUnlessServed ends a connection whose session does not fit the mode.
func (c *conn) endUnlessServed(mode serveMode) {
	c.mu.Lock()
	hasSession, readOnly := c.listener != nil || c.upgraded, c.readOnly
	c.mu.Unlock()
	if hasSession && (mode == servingNothing || readOnly != (mode == servingReadOnly)) {
		c.end(errNoLeader)
	}
}

// endIfSuspended ends the connection if its client is alive and the leader does
// not confirm its session. The client may find a member that reaches the leader
// (D15).
func (c *conn) endIfSuspended() {
	c.mu.Lock()
	session, readOnly := c.session, c.readOnly
	c.mu.Unlock()
	if session != nil && !readOnly && session.State() == zk.StateSuspended &&
		time.Since(c.usage.lastContact()) < session.Timeout()/3 {
		c.end(errSuspended)
	}
}
