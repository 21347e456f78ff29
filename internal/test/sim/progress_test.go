// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const (
	// writeWithin is how long a call normally takes at most on a member of a healthy majority,
	// and writeAtLatest how long in any run. A lock or a job gets two session timeouts more.
	writeWithin   = 10 * time.Second
	writeAtLatest = 30 * time.Second

	// clientGrace is the time that a client gets to find one of those members.
	clientGrace = 10 * time.Second
)

// progress has every member and a client take the same steps again and again. Those
// that are degraded wait for the same lock and the same jobs as the others.
type progress struct {
	r *run

	mu       sync.Mutex                 // guards the fields below
	expected map[string]time.Time       // by process: since when it must make progress
	waiting  map[progressCall]time.Time // when the calls that are under way began
	uses     map[string][]time.Time     // by step: when anybody has got a job, or got or released the lock
}

type progressCall struct{ process, step string }

// progressStep is something that a healthy process can do.
type progressStep struct {
	name      string
	contended bool // it waits for others, and only the time in which none of them succeeds counts
	do        func(p process, s *zk.Session) error
}

func startProgress(r *run) *progress {
	p := &progress{
		r: r, expected: map[string]time.Time{}, waiting: map[progressCall]time.Time{}, uses: map[string][]time.Time{},
	}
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

// awaitCalls lets the faults go on until the calls that healthy processes have begun so far are
// over. Healing would otherwise hide a wait without end.
func (p *progress) awaitCalls() {
	end := time.Now()
	waits := func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		for call, began := range p.waiting {
			if _, healthy := p.expected[call.process]; healthy && began.Before(end) {
				return true
			}
		}
		return false
	}
	for waits() && time.Since(end) <= writeAtLatest+2*p.r.timeout && sleep(p.r.ctx, time.Second) {
	}
}

func (p *progress) used(step string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uses[step] = append(p.uses[step], time.Now())
}

// take tries a step until it succeeds or the run ends, and checks how long that took.
func (p *progress) take(name string, current func() process, s progressStep) {
	ctx, began := p.r.ctx, time.Now()
	p.mu.Lock()
	p.waiting[progressCall{name, s.name}] = began
	p.mu.Unlock()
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
	delete(p.waiting, progressCall{name, s.name})
	since, healthy := p.expected[name]
	if !healthy {
		return
	}
	if began.After(since) {
		since = began
	}
	waited, kind, extra := longestGap(since, p.uses[s.name])-excused, "write, read or session", time.Duration(0)
	if s.contended {
		kind, extra = fmt.Sprintf("lock or job, sessions of %v", p.r.timeout), 2*p.r.timeout
	}
	p.r.waits.add(kind, p.r.seed, waited, writeWithin+extra)
	if limit := writeAtLatest + extra; waited > limit {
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

// waits judges many runs together, because the times are a target and no bound (P20).
type waits struct {
	mu      sync.Mutex                          // guards the fields below
	longest map[string]map[uint64]time.Duration // by kind of call, and by seed
	late    map[uint64]time.Duration            // the seeds that have missed a target, and by how much
}

func newWaits() *waits {
	return &waits{longest: map[string]map[uint64]time.Duration{}, late: map[uint64]time.Duration{}}
}

func (w *waits) add(kind string, seed uint64, waited, target time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.longest[kind] == nil {
		w.longest[kind] = map[uint64]time.Duration{}
	}
	w.longest[kind][seed] = max(w.longest[kind][seed], waited)
	if waited > target {
		w.late[seed] = max(w.late[seed], (waited - target).Round(time.Millisecond))
	}
}

// judge fails if more than one seed in 200 is late. Two are always allowed, or a small
// sample would fail by chance.
func (w *waits) judge(t *testing.T, seeds int) {
	for _, kind := range slices.Sorted(maps.Keys(w.longest)) {
		sorted := slices.Sorted(maps.Values(w.longest[kind]))
		at := func(percent int) float64 { return sorted[(len(sorted)-1)*percent/100].Seconds() }
		t.Logf("a seed's longest %s: median %.1f s, p90 %.1f s, p99 %.1f s, worst %.1f s", kind, at(50), at(90), at(99), at(100))
	}
	t.Logf("%d of %d seeds are late: %v", len(w.late), seeds, w.late)
	if most := max(seeds/200, 2); len(w.late) > most {
		t.Errorf("want at most %d late seeds", most)
	}
}
