// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const (
	// writeWithin is how long a call may take on a member of a healthy majority.
	writeWithin = 10 * time.Second

	// clientGrace is the time that a client gets to find one of those members.
	clientGrace = 10 * time.Second
)

// progress has every member and a client take the same steps again and again. Those
// that are ill wait for the same lock and the same jobs as the others.
type progress struct {
	r *run

	mu       sync.Mutex             // guards the fields below
	expected map[string]time.Time   // by process: since when it must make progress
	uses     map[string][]time.Time // by step: when anybody has got a job, or got or released the lock
}

// progressStep is something that a healthy process can do.
type progressStep struct {
	name      string
	contended bool // it waits for others, and only the time in which none of them succeeds counts
	do        func(p process, s *zk.Session) error
}

func startProgress(r *run) *progress {
	p := &progress{r: r, expected: map[string]time.Time{}, uses: map[string][]time.Time{}}
	processes := map[string]func() process{remoteName(0): func() process { return r.outside.list[0] }}
	for _, i := range r.members() {
		processes[zktest.Name(i)] = func() process { return r.c.Member(i) }
	}
	pause := oneOf(rand.New(rand.NewPCG(r.seed, 7)), 4000, 12_000, 20_000)
	for i, name := range slices.Sorted(maps.Keys(processes)) {
		for k, s := range p.steps(i) {
			random := rand.New(rand.NewPCG(r.seed, uint64(3000+10*i+k)))
			r.work.Go(func() {
				for r.idle(random, pause) {
					p.take(name, processes[name], s)
				}
			})
		}
	}
	return p
}

func (p *progress) steps(client int) []progressStep {
	r, ctx := p.r, p.r.ctx
	return []progressStep{
		{"write", false, func(_ process, s *zk.Session) error {
			_, err := s.Set(ctx, "/", nil, -1)
			return err
		}},
		{"read", false, func(_ process, s *zk.Session) error {
			_, _, err := s.Get(ctx, "/", zk.Linearizable)
			return err
		}},
		{"session", false, func(in process, _ *zk.Session) error {
			s, err := in.NewSession(ctx, zk.SessionConfig{})
			if err == nil {
				r.work.Go(func() { s.Close() })
			}
			return err
		}},
		{"lock", true, func(_ process, s *zk.Session) error {
			lock, call := recipes.NewLock(s, "/progress/lock"), r.locks.h.now()
			held, err := lock.Acquire(ctx)
			if err == nil {
				r.locks.granted(&r.work, 500+client, lock.Path, call, held)
				r.work.Go(func() {
					sleep(ctx, 500*time.Millisecond)
					r.release(held)
					p.used("lock") // a slow holder is slow to give it back
				})
			}
			return err
		}},
		{"job", true, func(_ process, s *zk.Session) error {
			q := recipes.NewQueue[int](s, "/progress/jobs")
			if err := q.Put(ctx, client); err != nil {
				return err
			}
			m, err := q.Receive(ctx)
			if err == nil {
				r.work.Go(func() { m.Ack(ctx) })
			}
			return err
		}},
	}
}

// expect demands progress of some members from now on, and of the client.
func (p *progress) expect(members []int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, i := range members {
		p.expected[zktest.Name(i)] = time.Now()
	}
	p.expected[remoteName(0)] = time.Now().Add(clientGrace)
}

func (p *progress) used(step string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uses[step] = append(p.uses[step], time.Now())
}

// take tries a step until it succeeds or the run ends, and checks how long that took.
func (p *progress) take(name string, current func() process, s progressStep) {
	ctx, began := p.r.ctx, time.Now()
	var excused time.Duration
	try := func() error {
		in := current()
		session, err := in.Session(ctx)
		if err != nil {
			return err
		}
		err = s.do(in, session)
		// A client learns of a kill only when the session has expired, a timeout after the last election.
		if _, killed := p.r.killed.Load(session.ID()); killed && session.Member() == nil {
			excused = p.r.timeout
		}
		return err
	}
	err := try()
	for err != nil && sleep(ctx, 100*time.Millisecond) {
		err = try()
	}
	if s.contended && err == nil {
		p.used(s.name)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	since, healthy := p.expected[name]
	if !healthy {
		return
	}
	if began.After(since) {
		since = began
	}
	waited, limit := longestGap(since, p.uses[s.name])-excused, writeWithin
	if s.contended {
		limit = 3 * p.r.timeout
	}
	longestWaits.add(s.name, limit, waited, p.r.seed)
	if waited > limit {
		p.r.h.note("%s has waited %v for a %s", name, waited, s.name)
		p.r.t.Errorf("%s has waited %v for a %s, want at most %v; its error: %v", name, waited, s.name, limit, err)
	}
}

// longestGap returns the longest time from since until now without an event.
func longestGap(since time.Time, events []time.Time) (gap time.Duration) {
	for _, at := range events {
		if at.After(since) {
			gap, since = max(gap, at.Sub(since)), at
		}
	}
	return max(gap, time.Since(since))
}

// waits has the longest wait of all runs, for each step and limit.
type waits struct {
	mu      sync.Mutex // guards the fields below
	longest map[string]time.Duration
	seeds   map[string]uint64
}

var longestWaits = waits{longest: map[string]time.Duration{}, seeds: map[string]uint64{}}

func (w *waits) add(step string, limit, waited time.Duration, seed uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if key := fmt.Sprintf("%s (at most %v)", step, limit); waited > w.longest[key] {
		w.longest[key], w.seeds[key] = waited, seed
	}
}

func (w *waits) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := []string{"longest waits:"}
	for _, key := range slices.Sorted(maps.Keys(w.longest)) {
		lines = append(lines, fmt.Sprintf("%s: %v, seed %d", key, w.longest[key].Round(time.Millisecond), w.seeds[key]))
	}
	return strings.Join(lines, "\n\t")
}
