// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/wait"
)

const (
	// safeShare is the part of a session's timeout that the delay may take. A session
	// bears a fifteenth, and the limit follows the delay a little late.
	safeShare = 25

	minSampleGap = 5 * time.Millisecond   // between the samples that starting jobs ask for
	growEvery    = 100 * time.Millisecond // while the limit is below the number of loops
	maxSampleGap = 500 * time.Millisecond // while jobs run, which may compute only later, or a delay is accepted
)

// throttle keeps the computing jobs of one Work from costing the process its session
// (D74). The session's heartbeats wait for a processor behind those jobs. That wait is
// the delay, and a lap is one sample of it.
//
// While the delay is too long, the throttle holds back: it cuts the number of jobs in
// proportion. Go does not tell whose goroutines compute. So if holding back does not
// help, the throttle accepts the delay as the host's own.
//
// In a synctest bubble a lap takes no time, so the throttle never holds back.
type throttle struct {
	loops     int
	step      int           // how many jobs the limit rises by, and may always run beside the older ones
	timeout   time.Duration // of the session
	scheduler scheduler
	log       *slog.Logger
	wake      chan struct{} // asks run for a sample

	mu    sync.Mutex // guards the fields below
	limit int        // of jobs
	jobs  int        // started, and not yet acknowledged or returned
	holds int        // how often it has begun to hold back
	older int        // the jobs that were there when it last began; they may only be waiting

	heldSince time.Time     // zero unless it holds back
	lowest    time.Duration // delay since then
	highest   time.Duration // delay that it has accepted since the session was last safe
	patience  time.Duration // how long it holds back before it accepts a higher one

	lap, delay time.Duration // the last ones
	lapBegan   time.Time     // zero between samples

	sampled, grown, progressed, warned time.Time

	taken int       // slots; above the capacity until enough loops have noticed
	freed sync.Cond // for loops without a slot
}

// scheduler is Go's, unless a test has put a model into the context of Work.
type scheduler interface {
	Procs() int
	Yield()
	Accepted() *atomic.Pointer[hostDelay] // nil unless a delay counts as the host's own
}

// hostDelay is a delay that holding back has not ended.
type hostDelay struct {
	delay time.Duration
	since time.Time // jobs that began before may yet turn out to be its cause
}

type schedulerKey struct{}

type goScheduler struct{}

// acceptedDelay is common to all calls of Work. Otherwise each would take the jobs of
// the others for the host's load, and they would outbid each other.
var acceptedDelay atomic.Pointer[hostDelay]

func (goScheduler) Procs() int                           { return runtime.GOMAXPROCS(0) }
func (goScheduler) Yield()                               { runtime.Gosched() }
func (goScheduler) Accepted() *atomic.Pointer[hostDelay] { return &acceptedDelay }

func newThrottle(ctx context.Context, loops int, timeout time.Duration, log *slog.Logger) *throttle {
	s, ok := ctx.Value(schedulerKey{}).(scheduler)
	if !ok {
		s = goScheduler{}
	}
	t := &throttle{
		loops: loops, step: s.Procs() + 1, timeout: timeout, scheduler: s, log: log, wake: make(chan struct{}, 1),
		limit: loops, patience: timeout,
	}
	t.freed.L = &t.mu
	return t
}

// safe returns the longest delay that is no threat to the session.
func (t *throttle) safe() time.Duration { return t.timeout / safeShare }

// tolerated returns the delay above which the throttle holds back.
func (t *throttle) tolerated() time.Duration {
	if host := t.scheduler.Accepted().Load(); host != nil {
		return max(t.safe(), host.delay)
	}
	return t.safe()
}

// capacity returns how many jobs may run. The caller holds mu.
func (t *throttle) capacity() int { return min(max(t.limit, t.older+t.step), t.loops) }

// workers returns how many loops may work.
func (t *throttle) workers() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.capacity()
}

// busy reports whether a job has started or ended just now, or is under way.
func (t *throttle) busy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.jobs > 0 || time.Since(t.progressed) < maxHold
}

// run samples the delay while there are jobs to limit, until ctx is done.
func (t *throttle) run(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return wait.Cause(ctx)
		case <-t.wake:
		case <-due:
		}
		began := time.Now()
		t.mu.Lock()
		t.lapBegan = began
		t.mu.Unlock()
		t.scheduler.Yield()
		due = t.adjust(time.Since(began))
	}
}

// adjust sets the limit after a lap. It returns when the next is due, or nil if that
// can wait for a job to start.
func (t *throttle) adjust(lap time.Duration) <-chan time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.offerSlots()
	now := time.Now()
	t.lap, t.delay = lap, max(lap, t.lap) // One lap may be short by luck.
	t.lapBegan, t.sampled = time.Time{}, now
	t.learn(now)
	if t.delay > t.tolerated() {
		t.holdBack(now)
		return time.After(growEvery)
	}
	t.heldSince = time.Time{}
	if now.Sub(t.grown) >= growEvery { // It rises slowly, because the new jobs may compute only after a wait.
		t.limit, t.grown = min(max(t.limit, t.jobs)+t.step+t.limit/32, t.loops), now
	}
	switch {
	case t.limit < t.loops:
		return time.After(growEvery)
	case t.jobs > t.step || t.scheduler.Accepted().Load() != nil:
		return time.After(wait.UntilTick(maxSampleGap))
	}
	return nil
}

// holdBack cuts the limit to the jobs that would cause the tolerated delay, if all computed.
func (t *throttle) holdBack(now time.Time) {
	if t.heldSince.IsZero() {
		t.heldSince, t.lowest, t.older = now, t.delay, t.jobs
		t.holds++
	}
	t.limit = min(t.limit, int(float64(t.jobs)*float64(t.tolerated())/float64(t.delay)))
}

// learn accepts a delay that has lasted for a session's timeout, and forgets it when it has passed.
// The jobs may also just compute for very long. Then each time lets in a few more of them, and the
// delay rises. So the patience for a higher delay doubles.
func (t *throttle) learn(now time.Time) {
	accepted := t.scheduler.Accepted()
	if host := accepted.Load(); host != nil && t.delay < host.delay*2/3 {
		accepted.Store(nil)
	}
	t.lowest = min(t.lowest, t.delay)
	delay, held := t.lowest+t.lowest/10, now.Sub(t.heldSince) // Laps vary.
	switch {
	case t.delay <= t.safe():
		t.highest, t.patience = 0, t.timeout
	case t.heldSince.IsZero() || held < t.timeout || t.lowest > t.highest && held < t.patience:
	default:
		if t.lowest > t.highest {
			t.highest, t.patience = delay, 2*t.patience
		}
		accepted.Store(&hostDelay{min(delay, t.highest), t.heldSince})
		t.heldSince = time.Time{}
	}
}

// startedJob is what finish needs to know of a job.
type startedJob struct {
	at    time.Time
	holds int
}

// start reports whether a claimed job may start. If so, the caller must call finish.
// Many claims can be under way when the first of their jobs fill the processors.
func (t *throttle) start() (_ startedJob, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	switch {
	case t.lapBegan.IsZero():
		if t.jobs >= t.step && now.Sub(t.sampled) >= minSampleGap {
			t.lapBegan = now
			wait.Signal(t.wake)
		}
	case now.Sub(t.lapBegan) > max(t.tolerated(), t.delay): // The end of this lap would come too late.
		t.delay = now.Sub(t.lapBegan)
		t.holdBack(now)
	}
	if t.jobs >= t.capacity() {
		return startedJob{}, false
	}
	t.jobs++
	t.progressed = now
	return startedJob{now, t.holds}, true
}

func (t *throttle) finish(job startedJob) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs--
	t.progressed = time.Now()
	if job.holds != t.holds {
		t.older--
	}
	if host := t.scheduler.Accepted().Load(); host != nil && !job.at.After(host.since) {
		t.scheduler.Accepted().Store(nil) // Holding back may help now.
	}
}

// warn logs that a loop gets no slot, at most once in limitWarningInterval.
func (t *throttle) warn() {
	t.mu.Lock()
	due := t.vacant() <= 0 && time.Since(t.warned) >= limitWarningInterval
	if due {
		t.warned = time.Now()
	}
	delay, running := t.delay, t.jobs
	t.mu.Unlock()
	if due {
		t.log.Warn("holding back jobs, because the wait for a processor threatens the session",
			"delay", delay.Round(time.Millisecond), "tolerated", t.tolerated().Round(time.Millisecond),
			"running", running, "workers", t.loops)
	}
}
