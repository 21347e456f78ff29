// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"math"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/wait"
)

const (
	toleratedDelay = 50 * time.Millisecond
	sharePerProc   = 4 // runnable goroutines that jobs may add to those of the host
	minPatience    = 1500 * time.Millisecond
	stalledAfter   = 4 * minPatience // without the end of a job

	minSampleGap = 5 * time.Millisecond   // between the samples that starting jobs ask for
	growEvery    = 100 * time.Millisecond // while the limit is below the number of loops
	maxSampleGap = 500 * time.Millisecond // while jobs run, which may compute only later, or the host is busy
)

// throttle keeps the computing jobs of one Work few. More would finish no sooner, and the
// session's heartbeats wait for a processor behind them all. A session bears a mean wait
// of a fifteenth of its timeout.
//
// It measures two things. The delay is how long a goroutine waits for a processor, and a
// lap is one sample of it. The load is the number of goroutines that have or want a
// processor. While the delay is tolerated, the limit of jobs rises to the number of loops.
// Otherwise the load may reach a ceiling: the host's own load, and a share for the jobs.
// Above the ceiling the throttle holds back, which cuts the limit by the excess.
//
// Go does not tell whose goroutines compute, and the delay alone varies too much: going by
// it would starve waiting jobs on a busy host. So the throttle estimates the host's load,
// which shows only while few jobs run. If many run and none ends, it guesses that they wait,
// and raises the ceiling by a step. Otherwise parents would wait for their children for ever.
// Its patience is the time before such a guess.
//
// In a synctest bubble a lap takes no time, so the throttle never holds back. Each rule has
// a test. D74 has the order of the aims, and says why the rules are frozen.
type throttle struct {
	loops, share int
	step         int           // how many jobs the limit rises by, and may run beside the older ones
	tolerated    time.Duration // a delay at which it does not hold back
	safe         time.Duration // a delay that is no threat to the session
	scheduler    scheduler
	log          *slog.Logger
	wake         chan struct{} // asks run for a sample
	lastAttempts atomic.Int64  // running jobs that a timeout might delete, or that have no attempt to spare

	mu    sync.Mutex // guards the fields below
	limit int        // of jobs
	jobs  int        // started, and not yet acknowledged or returned

	holdBacks      int       // how often it has begun to hold back
	olderJobs      int       // those that were there when it last began; they may only be waiting
	capacityBefore int       // it last began, so that holding back never raises the capacity
	heldSince      time.Time // or since an older job last ended; zero unless it holds back
	lowestLoad     int       // while it holds back

	ceiling      int // of the load
	lastEstimate estimate
	strictSince  time.Time // when a job first timed out among too many computing ones

	lap, delay  time.Duration // the last ones
	load        int           // smoothed
	waitingJobs int           // by how many the running jobs have lately outnumbered the load
	lapBegan    time.Time     // zero between samples

	sampled, grown, progressed, ended, warned time.Time

	taken int       // slots; above the capacity until enough loops have noticed
	freed sync.Cond // for loops without a slot
}

// estimate is what the throttle saw when it last raised the ceiling, or at the lowest load since.
type estimate struct {
	jobs, processJobs, load int
	margin                  int // the ceiling stays within it of the load
	patience                time.Duration
}

// scheduler is Go's, unless a test has put a model into the context of Work.
type scheduler interface {
	Procs() int
	Yield()
	Load() int           // without the caller
	Jobs() *atomic.Int64 // whose functions run, in all calls of Work
}

type schedulerKey struct{}

type goScheduler struct{}

var jobsInProcess atomic.Int64

func (goScheduler) Procs() int          { return runtime.GOMAXPROCS(0) }
func (goScheduler) Yield()              { runtime.Gosched() }
func (goScheduler) Jobs() *atomic.Int64 { return &jobsInProcess }

func (goScheduler) Load() int {
	const dir = "/sched/goroutines/"
	n := []metrics.Sample{{Name: dir + "runnable:goroutines"}, {Name: dir + "running:goroutines"}}
	metrics.Read(n)
	return int(n[0].Value.Uint64()+n[1].Value.Uint64()) - 1
}

func newThrottle(ctx context.Context, loops int, timeout time.Duration, disabled bool, log *slog.Logger) *throttle {
	s, ok := ctx.Value(schedulerKey{}).(scheduler)
	if !ok {
		s = goScheduler{}
	}
	t := &throttle{
		loops: loops, share: sharePerProc * s.Procs(), step: s.Procs() + 1, scheduler: s, log: log,
		wake: make(chan struct{}, 1), limit: loops, ceiling: sharePerProc * s.Procs(),
		tolerated: toleratedDelay, safe: timeout / 25,
	}
	if disabled { // It still counts the jobs, for a shutdown and for the other calls of Work.
		t.tolerated = math.MaxInt64
	}
	t.freed.L = &t.mu
	return t
}

// room returns by how much a load may rise. Jobs that wait make room, unless the session is in danger.
func (t *throttle) room(load int) int {
	if t.delay > t.safe {
		return t.ceiling - load
	}
	last := t.lastEstimate
	added := min(t.jobs-last.jobs, int(t.scheduler.Jobs().Load())-last.processJobs)
	return t.ceiling + max(t.waitingJobs, (added-(load-last.load))/2) - load
}

// capacity returns how many jobs may run. The caller holds mu.
func (t *throttle) capacity() int {
	return min(max(t.limit, min(t.olderJobs+t.step, t.capacityBefore)), t.loops)
}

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
	count := t.scheduler.Load()
	if t.load <= t.step {
		t.load = count
	}
	t.load = min(count, t.load+1+(count-t.load)/4)         // Goroutines that only wake up cause spikes.
	running := min(t.jobs, int(t.scheduler.Jobs().Load())) // The others are being acknowledged.
	// This fades slowly, so that it outlasts a burst of the host.
	t.waitingJobs = max(running-count, t.waitingJobs*15/16)
	t.learn(now)
	room := t.loops
	if t.delay > t.tolerated {
		if t.holdBack(now, count) {
			return time.After(growEvery)
		}
		room = t.room(count)
	}
	t.heldSince = time.Time{}
	if now.Sub(t.grown) >= growEvery { // It rises slowly, because the new jobs may compute only after a wait.
		next := max(t.limit+t.step+t.limit/32, running+1)
		t.grown, t.limit = now, max(t.limit, min(next, t.jobs+room+1, t.loops))
	}
	switch {
	case t.limit < t.loops:
		return time.After(growEvery)
	case t.jobs > t.step || t.ceiling > t.share || now.Sub(t.progressed) < growEvery:
		return time.After(wait.UntilTick(maxSampleGap))
	}
	return nil
}

// holdBack cuts the limit by as many jobs as load is too high. It ignores a spike, unless many more jobs could start.
func (t *throttle) holdBack(now time.Time, load int) bool {
	if t.room(load) >= 0 || t.room(t.load) >= 0 && t.limit <= t.jobs+t.share {
		return false
	}
	if t.heldSince.IsZero() {
		t.heldSince, t.lowestLoad, t.olderJobs, t.capacityBefore = now, load, t.jobs, t.capacity()
		t.holdBacks++
	}
	if load < t.lowestLoad && !t.progressed.After(t.heldSince) && t.scheduler.Jobs().Load() > int64(t.jobs) {
		t.heldSince = now // No job of this Work explains the fall, so another may be giving way.
	}
	t.lowestLoad, t.limit = min(t.lowestLoad, load), min(t.limit, max(t.jobs+t.room(load), 0))
	return true
}

// learn estimates the host's own load, and sets the ceiling by it.
func (t *throttle) learn(now time.Time) {
	processJobs, last := int(t.scheduler.Jobs().Load()), &t.lastEstimate
	if t.load < last.load {
		last.jobs, last.processJobs, last.load = t.jobs, processJobs, t.load
	}
	// Jobs must not fill the host's gaps. They take only a margin of each, though long ones add up over several.
	t.ceiling = max(min(t.ceiling, t.load+last.margin), t.share)
	// The jobs of other calls of Work count as the host's up to one share, or the calls would outbid each other.
	host := t.load - max(t.jobs, processJobs-t.share)
	due, patience := t.patience(processJobs)
	switch {
	case t.load <= t.step:
		*last = estimate{}
	case t.heldSince.IsZero():
	case t.jobs <= t.step && host+t.share > t.ceiling:
		*last = estimate{jobs: t.jobs, processJobs: processJobs, load: t.load, margin: t.share}
		t.ceiling = host + t.share
	case t.jobs >= t.capacity() && t.jobs < t.loops && now.Sub(t.heldSince) >= due:
		margin := min(t.step, t.loops-t.jobs) - 1 + max(t.lowestLoad-processJobs, 0)/8 // The host's load varies.
		*last = estimate{jobs: t.jobs, processJobs: processJobs, load: t.lowestLoad, margin: margin, patience: patience}
		t.ceiling, t.heldSince = t.ceiling+margin-t.room(t.lowestLoad), time.Time{}
	}
}

// patience returns how long to hold back before a guess, and the patience after that guess.
//
// While no job ends, it guesses quickly, so that short jobs pass long ones that compute. In return,
// the host's writes take up to three times as long beside jobs of several seconds.
//
// A wrong guess adds to the load. So the patience quadruples if the load has risen with the jobs, while
// jobs end or once more may do harm: the delay nears what the session bears, a job has timed out, or
// another Work has jobs, whose timeouts it would not see. A job's last attempt is at risk too. Any
// attempt counts as that if the job has a Timeout and no dead-letter queue.
func (t *throttle) patience(processJobs int) (due, next time.Duration) {
	last := t.lastEstimate
	harmless := t.strictSince.IsZero() && t.delay < t.safe/2 && processJobs <= t.jobs && t.lastAttempts.Load() == 0
	if harmless && time.Since(t.ended) >= stalledAfter {
		return minPatience, last.patience // The host may only be pausing.
	}
	d := max(last.patience, minPatience)
	if added := processJobs - last.processJobs; added > 0 && 2*(t.lowestLoad-last.load) >= added {
		d *= 4
	} else if added >= t.step {
		d = max(d/4, minPatience)
	}
	return d, d
}

// timedOut notes that a job has missed a deadline. The first time that too many jobs compute then,
// the throttle takes back its guesses. It reports whether the job began before that, and so is not to blame.
// That happens only once, so a job that hangs still becomes a dead letter.
func (t *throttle) timedOut(began time.Time) (forgiven bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if load := t.scheduler.Load(); t.strictSince.IsZero() && t.delay > t.tolerated && min(t.jobs, load) > t.share {
		t.ceiling, t.lastEstimate, t.strictSince = t.share, estimate{}, time.Now()
		t.holdBack(t.strictSince, load)
	}
	return began.Before(t.strictSince)
}

// start reports whether a claimed job may start. If so, the caller must pass holdBacks to finish.
// Many claims can be under way when the first of their jobs fill the processors.
func (t *throttle) start() (holdBacks int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if !t.lapBegan.IsZero() { // The end of this lap may come too late.
		t.delay = max(t.delay, now.Sub(t.lapBegan))
	} else if gap := now.Sub(t.sampled); gap >= maxSampleGap || t.jobs >= t.step && gap >= minSampleGap {
		t.lapBegan = now
		wait.Signal(t.wake)
	}
	if t.delay > t.tolerated && t.jobs >= t.step {
		t.holdBack(now, t.scheduler.Load())
	}
	if t.jobs >= t.capacity() {
		return 0, false
	}
	t.jobs, t.progressed = t.jobs+1, now
	t.lowestLoad++ // The next sample corrects this if the job only waits.
	return t.holdBacks, true
}

func (t *throttle) finish(holdBacks int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs, t.progressed = t.jobs-1, time.Now()
	t.ended = t.progressed
	if holdBacks != t.holdBacks {
		t.olderJobs--
		if !t.heldSince.IsZero() && t.room(t.load) < 0 && t.jobs >= t.share {
			t.heldSince, t.ceiling = t.progressed, max(t.ceiling-1, t.share) // It may have counted as host load.
		}
	}
}

// warn logs that a loop gets no slot, at most once in limitWarningInterval.
func (t *throttle) warn() {
	t.mu.Lock()
	due := t.vacant() <= 0 && t.jobs >= t.step && time.Since(t.warned) >= limitWarningInterval
	if due {
		t.warned = time.Now()
	}
	delay, running := t.delay, t.jobs
	t.mu.Unlock()
	if due {
		t.log.Warn("holding back jobs, because goroutines wait for a processor",
			"delay", delay.Round(time.Millisecond), "tolerated", t.tolerated,
			"running", running, "workers", t.loops,
			"advice", "give long jobs a queue of their own, or set DisableThrottle in the Retry or the Pool")
	}
}
