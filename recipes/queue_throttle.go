// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/wait"
)

// A lap is how long a runnable goroutine waits for a processor. A write takes several.
const (
	ownLap     = 50 * time.Millisecond  // what the jobs of one Work may add to it
	maxBaseLap = 100 * time.Millisecond // the most that is put down to the jobs of other calls of Work
	maxLap     = 250 * time.Millisecond // this far above the host's own, not even a job that is claimed starts
)

const (
	minSampleGap = 5 * time.Millisecond   // between the samples that starting jobs ask for
	maxSampleGap = 500 * time.Millisecond // while many jobs run
	minPatience  = time.Second
	growEvery    = 100 * time.Millisecond
)

// minRaces is how many idle loops may race for a job at once while no job runs.
const minRaces = 4

// errThrottled means that a loop has given up its slot instead of claiming a job.
var errThrottled = errors.New("the process is too busy for another job")

// throttle limits the jobs of one Work while goroutines wait for a processor (D74).
// More jobs would finish no sooner, and the session's heartbeats would wait behind
// them all. A loop needs a slot to claim a job. Long laps cut the number of slots at
// once, and short ones raise it slowly, because a job may compute only later.
//
// In a synctest bubble a lap takes no time, so every loop keeps its slot.
type throttle struct {
	loops, procs int
	scheduler    scheduler
	wake         chan struct{} // asks run for a sample
	running      atomic.Int64  // calls of the jobs' function

	mu    sync.Mutex // guards the fields below
	freed sync.Cond  // for loops without a slot
	limit int        // of slots
	taken int        // slots; above limit until enough loops have noticed
	jobs  int        // started, and not yet acknowledged or returned

	races   int // of idle loops, under way
	mayRace sync.Cond

	patience time.Duration // if no job starts or ends for this long, one more may start
	overdue  int           // the number of jobs with that one; 0 once a job has ended

	lap      time.Duration // the last one
	baseLap  time.Duration // the average lap without this Work's jobs
	hostLap  time.Duration // the part of a lap that no job can explain, if that is above maxBaseLap
	lapBegan time.Time     // zero between samples

	sampled, grown, progressed time.Time
}

// scheduler is Go's, unless a test has put a model into the context of Work.
type scheduler interface {
	Procs() int
	Yield()
	Runnable() int       // goroutines that have or want a processor, besides the caller
	Jobs() *atomic.Int64 // running in all calls of Work
}

type schedulerKey struct{}

type goScheduler struct{}

// jobsInProcess keeps each Work from taking the jobs of the others for the host's own load.
var jobsInProcess atomic.Int64

func (goScheduler) Jobs() *atomic.Int64 { return &jobsInProcess }

func (goScheduler) Procs() int { return runtime.GOMAXPROCS(0) }

func (goScheduler) Yield() { runtime.Gosched() }

func (goScheduler) Runnable() int {
	counts := []metrics.Sample{
		{Name: "/sched/goroutines/runnable:goroutines"}, {Name: "/sched/goroutines/running:goroutines"},
	}
	metrics.Read(counts)
	return int(counts[0].Value.Uint64()+counts[1].Value.Uint64()) - 1
}

func newThrottle(ctx context.Context, loops int) *throttle {
	s, ok := ctx.Value(schedulerKey{}).(scheduler)
	if !ok {
		s = goScheduler{}
	}
	t := &throttle{loops: loops, limit: loops, procs: s.Procs(), scheduler: s, wake: make(chan struct{}, 1)}
	t.freed.L, t.mayRace.L, t.patience = &t.mu, &t.mu, minPatience
	return t
}

// count adds to the running calls of the jobs' function.
func (t *throttle) count(n int64) {
	t.running.Add(n)
	t.scheduler.Jobs().Add(n)
}

// floor is how many jobs may run however busy the process is.
func (t *throttle) floor() int { return max(t.procs+1, t.overdue) }

// vacant returns how many slots are free. It is negative if too many are taken.
func (t *throttle) vacant() int { return max(t.limit, t.overdue) - t.taken }

func (t *throttle) setLimit(limit int) {
	t.limit = min(max(limit, t.procs+1), t.loops)
	for range t.vacant() {
		t.freed.Signal()
	}
}

// slots returns how many loops may work.
func (t *throttle) slots() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit
}

// busy reports whether a job has started or ended just now, or is under way.
func (t *throttle) busy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.jobs > 0 || time.Since(t.progressed) < maxHold
}

// run samples laps while there are jobs to limit, until ctx is done.
func (t *throttle) run(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return wait.Cause(ctx)
		case <-t.wake:
		case <-due:
		}
		// One lap may be long by a pause of the process, or short by luck.
		due = t.adjust((t.timeLap() + t.timeLap() + t.timeLap()) / 3)
	}
}

func (t *throttle) timeLap() time.Duration {
	t.mu.Lock()
	t.lapBegan = time.Now()
	t.mu.Unlock()
	t.scheduler.Yield()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lap = time.Since(t.lapBegan)
	return t.lap
}

// adjust sets the limit after a sample. It returns when the next is due, or nil if
// that can wait for a job to start.
func (t *throttle) adjust(lap time.Duration) <-chan time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.lapBegan, t.sampled = time.Time{}, now
	t.learnBase(lap)
	// A limit that is not in use stays, for the next backlog of such jobs.
	inUse := 2*t.jobs >= t.limit
	switch excess := t.excess(lap); {
	case excess > 0:
		// The jobs may be waiting for one that has not started. The pause doubles,
		// because they may also just be long.
		if now.Sub(t.progressed) >= t.patience {
			t.progressed, t.patience, t.overdue = now, 2*t.patience, t.jobs+1
		}
		t.setLimit(min(t.limit, t.jobs-excess))
	case t.hostLap > 0 && 4*t.jobs >= 3*t.limit: // samples are rare now, so the steps are larger
		t.setLimit(t.limit + t.limit/2)
	case inUse && now.Sub(t.grown) >= growEvery:
		t.grown = now
		t.setLimit(t.limit + max(1, t.procs/2, t.limit/16))
		if t.limit == t.loops {
			t.patience = minPatience
		}
	}
	switch {
	case inUse && t.limit < t.loops:
		return time.After(growEvery)
	case t.jobs > t.floor():
		return time.After(wait.UntilTick(maxSampleGap))
	case t.limit < t.loops && now.Sub(t.progressed) < growEvery:
		return time.After(growEvery)
	case t.limit < t.loops:
		t.sampled = time.Time{} // The next job must ask for a sample, or the limit would never rise.
	}
	return nil
}

// learnBase finds out how long a lap is without this Work. That shows only while few of its jobs
// run, because a job may start goroutines. Jobs that only wait then get their slots back.
func (t *throttle) learnBase(lap time.Duration) {
	few := t.jobs <= t.floor()
	if few {
		t.baseLap += (min(lap, maxBaseLap) - t.baseLap) / 4
	}
	if few && lap > maxBaseLap {
		runnable := time.Duration(max(t.scheduler.Runnable(), 1))
		others := runnable - time.Duration(t.scheduler.Jobs().Load())
		t.hostLap = (lap + lap/8) * others / runnable // Laps vary.
	}
	if min(t.hostLap, lap) <= maxBaseLap || lap < t.hostLap/2 {
		t.hostLap = 0
	}
}

// excess estimates how many jobs too many are running.
func (t *throttle) excess(lap time.Duration) int {
	allowed := max(t.baseLap, t.hostLap) + ownLap
	if lap <= allowed {
		return 0
	}
	// Go does not tell which goroutines compute. But if they are fewer than the jobs,
	// some of those wait, and a Work whose jobs all compute should give way first.
	runnable := t.scheduler.Runnable()
	if runnable < int(t.running.Load()) {
		allowed = max(allowed, maxBaseLap+ownLap)
	}
	computing := min(t.jobs, runnable)
	return computing - int(time.Duration(computing)*min(allowed, lap)/lap)
}

// start reports whether a claimed job may start. If so, the caller must call finish.
// Many claims can be under way when the first of their jobs fill the processors.
func (t *throttle) start(ctx context.Context) bool {
	return t.tryStart(false) || wait.Sleep(ctx, maxHold) && t.tryStart(true)
}

func (t *throttle) tryStart(last bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, lap := time.Now(), t.lap
	switch {
	case !t.lapBegan.IsZero():
		lap = max(lap, now.Sub(t.lapBegan))
	case (t.jobs >= t.floor() || t.limit < t.loops) && now.Sub(t.sampled) >= minSampleGap:
		t.lapBegan = now
		wait.Signal(t.wake)
	}
	if lap > t.hostLap+maxLap && int(t.running.Load()) >= t.floor() {
		if last {
			t.setLimit(min(t.limit, t.jobs))
		}
		return false
	}
	t.jobs++
	t.mayRace.Signal()
	t.progressed = now
	return true
}

func (t *throttle) finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs--
	t.progressed, t.overdue = time.Now(), 0
}

// loopSlot is one loop's permission to claim jobs.
type loopSlot struct {
	throttle *throttle
	held     bool
	worked   time.Time // when its last job ended
}

// acquire waits until the loop may claim a job. It needs no context: when Work stops,
// each loop that ends frees its slot for the next.
func (s *loopSlot) acquire() {
	if s.keep() {
		return
	}
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.vacant() <= 0 {
		t.freed.Wait()
	}
	t.taken++
	s.held = true
}

// keep reports whether the loop may still claim a job. If not, it has lost its slot.
// s is nil for a consumer outside Work.
func (s *loopSlot) keep() bool {
	if s == nil {
		return true
	}
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.held && t.vacant() < 0 {
		t.taken--
		s.held = false
	}
	return s.held
}

// beginRace waits until the loop may race for a job. Otherwise all idle loops would
// claim from a new backlog before its first job has shown what it costs. Where the
// ensemble chooses jobs, idleLoops has that effect.
func (s *loopSlot) beginRace() (end func()) {
	if s == nil || time.Since(s.worked) < growEvery { // Its next job only replaces the last.
		return func() {}
	}
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.races >= max(minRaces, t.jobs) {
		t.mayRace.Wait()
	}
	t.races++
	t.mayRace.Signal() // There may be room for the next one too.
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.races--
		t.mayRace.Signal()
	}
}

// release is for the end of the loop.
func (s *loopSlot) release() {
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.held {
		t.taken--
		t.freed.Signal()
	}
}
