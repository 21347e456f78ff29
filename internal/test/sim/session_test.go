// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
)

// sessionRecord is what is known of one session with one ephemeral.
type sessionRecord struct {
	id       zk.SessionID
	path     string
	timeout  time.Duration
	deadline time.Time // the latest end of the lease that its owner saw while Active
	closing  time.Time // when its owner began to close it; zero if it did not
	gone     time.Time // when a member first reported the ephemeral deleted; zero if none has
}

// sessionCheck tracks all such sessions.
type sessionCheck struct {
	mu     sync.Mutex
	lives  []*sessionRecord
	byPath map[string]*sessionRecord
}

func newSessionCheck() *sessionCheck { return &sessionCheck{byPath: map[string]*sessionRecord{}} }

func (c *sessionCheck) list() (list []sessionRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.lives {
		list = append(list, *l)
	}
	return list
}

func (c *sessionCheck) begin(l *sessionRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lives = append(c.lives, l)
	c.byPath[l.path] = l
}

// look samples the lease.
func (c *sessionCheck) look(l *sessionRecord, s *zk.Session) zk.State {
	deadline := s.Deadline() // it only moves forward
	st := s.State()
	if st == zk.StateActive {
		c.mu.Lock()
		defer c.mu.Unlock()
		l.deadline = deadline
	}
	return st
}

// heard records a member's Deleted event.
func (c *sessionCheck) heard(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.byPath[path]; l != nil && l.gone.IsZero() {
		l.gone = time.Now()
	}
}

// early finds a session that expired before its owner had to expect it (P9,
// P11).
func early(lives []sessionRecord) error {
	for _, l := range lives {
		if l.gone.IsZero() || !l.closing.IsZero() && !l.gone.Before(l.closing) {
			continue
		}
		if l.gone.Before(l.deadline) {
			return fmt.Errorf("session %v: %s vanished %v before the lease's end", l.id, l.path, l.deadline.Sub(l.gone))
		}
	}
	return nil
}

const longestLife = 2 // times the default timeout

// lifeName is the name of the sessions whose time of expiry is checked.
const lifeName = "life"

func (r *run) sessionClient(client int, random *rand.Rand) {
	for i := 0; r.idle(random, 1000); i++ {
		m := r.member(random.IntN(r.c.Len()))
		if m == nil {
			continue
		}
		r.did("sessions")
		ctx, cancel := context.WithTimeout(r.ctx, 3*time.Second)
		timeout := r.timeout/2 + time.Duration(random.Int64N(int64(longestLife*r.timeout-r.timeout/2)))
		s, err := r.orRemote(m, random).NewSession(ctx, zk.SessionConfig{Timeout: timeout, Name: lifeName})
		if err == nil {
			r.live(ctx, s, fmt.Sprintf("/live/%d.%d", client, i), random)
		}
		cancel()
	}
}

// live runs one session from start to end.
func (r *run) live(ctx context.Context, s *zk.Session, path string, random *rand.Rand) {
	l := &sessionRecord{id: s.ID(), path: path, timeout: s.Timeout()}
	r.lives.begin(l)
	_, err := s.Create(ctx, path, nil, zk.Ephemeral)
	created := err == nil
	for end := time.Now().Add(millis(random.IntN(20000))); time.Now().Before(end) && r.ctx.Err() == nil; {
		st := r.lives.look(l, s)
		if st == zk.StateExpired {
			if left := time.Until(l.deadline); left > 0 { // P11
				r.t.Errorf("session %v expired %v before the lease's end", s.ID(), left)
			}
			if _, err := s.Create(ctx, path+"-late", nil, zk.Ephemeral); err == nil { // P12, SS-13
				r.t.Errorf("session %v wrote after it had expired", s.ID())
			}
		}
		if st > zk.StateSuspended {
			return
		}
		if created {
			brief, cancel := context.WithTimeout(context.Background(), millis(50)) // a client waits for a connection
			_, ok, err := s.Exists(brief, path)
			cancel()
			if now := s.State(); err == nil && !ok && now == zk.StateActive { // DM-124, P11
				r.t.Errorf("%s is gone, its session %v is %v", path, s.ID(), now)
			}
		}
		if random.IntN(200) == 0 {
			if m := r.member(random.IntN(r.c.Len())); m != nil {
				r.h.note("kill session %v", s.ID())
				kill, cancel := context.WithTimeout(r.ctx, time.Second)
				m.KillSession(kill, s.ID())
				cancel()
			}
		}
		time.Sleep(millis(20 + random.IntN(200)))
	}
	r.lives.mu.Lock()
	l.closing = time.Now()
	r.lives.mu.Unlock()
	s.Close()
}

// checkEnded reports the ended sessions that the ensemble still has (P10).
func checkEnded(lives []sessionRecord, have map[zk.SessionID]bool) error {
	for _, l := range lives {
		if have[l.id] {
			return fmt.Errorf("session %v of %s is there for ever", l.id, l.path)
		}
	}
	return nil
}

func TestSessionChecker(t *testing.T) {
	now := time.Now()
	lease := now.Add(time.Second)
	for _, c := range []struct {
		name string
		ok   bool
		life sessionRecord
	}{
		{"alive", true, sessionRecord{deadline: lease}},
		{"expired in time", true, sessionRecord{deadline: lease, gone: lease.Add(time.Millisecond)}},
		{"closed", true, sessionRecord{deadline: lease, closing: now, gone: now}},
		{"expired early", false, sessionRecord{deadline: lease, gone: now}},
		{"expired early, then closed", false, sessionRecord{deadline: lease, gone: now, closing: now.Add(time.Millisecond)}},
	} {
		if err := early([]sessionRecord{c.life}); (err == nil) != c.ok {
			t.Errorf("%s: got %v, want it to pass: %v", c.name, err, c.ok)
		}
	}
	if checkEnded([]sessionRecord{{id: 7}}, map[zk.SessionID]bool{7: true}) == nil || checkEnded([]sessionRecord{{id: 7}}, map[zk.SessionID]bool{8: true}) != nil {
		t.Error("checkEnded misses a live session")
	}
}
