// SPDX-License-Identifier: Apache-2.0

package throttle

import (
	"context"
	"log/slog"
	"math"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
)

const (
	toleratedDelay = 50 * time.Millisecond
	sharePerProc   = 4 // runnable goroutines that jobs may add to the host's load, per unit of GOMAXPROCS
	minPatience    = 1500 * time.Millisecond
	StalledAfter   = 4 * minPatience // jobs count as stalled if none has ended for this long

	minSampleGap = 5 * time.Millisecond   // shortest time between the samples that starting jobs request
	growEvery    = 100 * time.Millisecond // how often the limit may rise while it is below the number of workers

	// maxSampleGap is the longest time between samples while the rest of the
	// program is busy, or while jobs are running, because those jobs may become
	// CPU-bound later.
	maxSampleGap = 500 * time.Millisecond
)

// Throttle limits how many CPU-bound jobs one call of Work runs at a time.
// Running more of them would not finish them sooner, and the session's
// heartbeats would have to wait for a CPU behind all of them. A session
// survives a mean scheduling delay of up to a fifteenth of its timeout.
//
// # What it measures
//
// The delay is how long a goroutine waits to be scheduled. To sample the delay,
// the throttle's goroutine yields and times how long it waits to run again. One
// such sample is called a lap. The load is the number of goroutines that are
// running or runnable. The host's load is the part of the load that comes from
// the rest of the program rather than from the jobs.
//
// # How it sets the limit
//
// The throttle limits the number of running jobs. While the scheduling delay is
// at most 50 ms, this limit rises step by step until it equals the number of
// worker loops.
//
// With a longer delay, the throttle puts a ceiling on the load, that is, on the
// number of running and runnable goroutines. The ceiling is the load from the
// rest of the program, plus four times GOMAXPROCS for the jobs (their share).
//
// If the load exceeds the ceiling by n, the throttle lowers the limit on
// running jobs by n. This is called holding back. The limit rises again step by
// step while no job finishes, or if additional jobs add no load.
//
// The throttle cannot rely on the scheduling delay alone, because the delay
// varies too much. If the rest of the program were busy, the throttle would
// starve jobs that mostly wait. It therefore also estimates how much load comes
// from the rest of the program. It can observe that load only while few jobs
// are running, because Go does not report whose goroutines are using the CPUs.
//
// If many jobs are running and none finishes, the throttle guesses that they
// are waiting rather than CPU-bound, and raises the ceiling on the load by one
// step, so that more jobs can start. Without this guess, jobs that wait for
// their child jobs would wait forever, because the children could never start.
// The time that the throttle holds back before it guesses is called its
// patience.
//
// # After a timeout
//
// If a job times out while too many jobs are CPU-bound, the throttle becomes
// stricter by resetting its ceiling on the load. This happens only once. For
// this purpose, a job that fails after running for 6 s or more also counts as
// having timed out.
//
// Each job that is running when the throttle becomes stricter gets one free
// retry, meaning that it is requeued without using up an attempt. This applies
// only if the job fails with an error that wraps context.DeadlineExceeded, and
// would be retried anyway. See TimedOut and, in package queue,
// attempt.forgives.
//
// # Tests
//
// In a synctest bubble the measured scheduling delay is always zero, so the
// throttle never holds back jobs. Each of the throttle's rules has a test.
// Design decision D74 ranks the throttle's goals, and explains why its rules
// must not change.
type Throttle struct {
	loops, share int
	step         int           // how far the limit rises at a time, and how many jobs may run beside olderJobs
	tolerated    time.Duration // the longest delay at which the throttle does not hold back
	safe         time.Duration // the longest delay that is no threat to the session
	scheduler    scheduler
	log          *slog.Logger
	wake         chan struct{} // asks Run to take a sample
	lastAttempts atomic.Int64  // see AddLastAttempts

	mu    sync.Mutex // guards the fields below
	limit int        // how many jobs may run; see capacity
	jobs  int        // jobs that have started, and are not yet acknowledged or requeued

	holdBacks      int       // how many times the throttle has begun to hold back
	olderJobs      int       // jobs still running from before holding back last began; they may only be waiting
	capacityBefore int       // capacity when holding back last began, so that holding back never raises it
	heldSince      time.Time // when holding back began, or an older job last ended; zero unless holding back
	lowestLoad     int       // the lowest load seen while holding back

	ceiling      int // the highest load allowed while the delay is too long
	lastEstimate estimate
	strictSince  time.Time // when a job first timed out while too many jobs were CPU-bound

	lap, delay  time.Duration // the latest sample, and the scheduling delay derived from the latest samples
	load        int           // running and runnable goroutines, smoothed
	waitingJobs int           // recent excess of running jobs over the load; these jobs must be waiting
	lapBegan    time.Time     // when the current sample began; zero between samples

	sampled, grown, progressed, ended, warned time.Time

	// taken is the number of slots (permissions to claim jobs) that worker
	// loops hold; see Slot. After the limit is lowered, taken exceeds the
	// capacity until enough loops have given up their slots.
	taken int

	freed sync.Cond // wakes worker loops that wait for a slot
}

// estimate is a snapshot of the job counts and the load. The throttle compares
// later samples with it to find out whether additional jobs have increased the
// load. The snapshot is taken when the throttle raises its ceiling, and is
// updated whenever the load falls below the value in the snapshot.
type estimate struct {
	jobs, processJobs, load int
	margin                  int // how far the ceiling may be above the current load
	patience                time.Duration
}

// scheduler is the throttle's view of the Go scheduler. A test can substitute a
// model by putting it into the context that it passes to Work.
type scheduler interface {
	Procs() int
	Yield()
	Load() int           // running and runnable goroutines, not counting the caller
	Jobs() *atomic.Int64 // handlers that are running, in all calls of Work in the process
}

// SchedulerKey is the context key under which a test passes its scheduler.
type SchedulerKey struct{}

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

// New returns the throttle for a call of Work that has the given number of
// worker loops. timeout is the session's timeout.
func New(ctx context.Context, loops int, timeout time.Duration, disabled bool, log *slog.Logger) *Throttle {
	s, ok := ctx.Value(SchedulerKey{}).(scheduler)
	if !ok {
		s = goScheduler{}
	}
	t := &Throttle{
		loops: loops, share: sharePerProc * s.Procs(), step: s.Procs() + 1, scheduler: s, log: log,
		wake: make(chan struct{}, 1), limit: loops, ceiling: sharePerProc * s.Procs(),
		tolerated: toleratedDelay, safe: timeout / 25,
	}
	// A disabled throttle tolerates any delay. It still counts the running
	// jobs, because a graceful shutdown and the other calls of Work need that
	// count.
	if disabled {
		t.tolerated = math.MaxInt64
	}
	t.freed.L = &t.mu
	return t
}

// room returns how many more running or runnable goroutines the throttle allows
// on top of the given load. The result is negative if the load is already too
// high.
//
// The result is normally the throttle's ceiling minus the load. It is higher if
// some running jobs appear to be waiting rather than CPU-bound. That bonus is
// left out while the scheduling delay is long enough to endanger the session.
func (t *Throttle) room(load int) int {
	if t.delay > t.safe {
		return t.ceiling - load
	}
	last := t.lastEstimate
	added := min(t.jobs-last.jobs, int(t.scheduler.Jobs().Load())-last.processJobs)
	return t.ceiling + max(t.waitingJobs, (added-(load-last.load))/2) - load
}

// capacity returns how many jobs may run. The caller holds mu.
func (t *Throttle) capacity() int {
	return min(max(t.limit, min(t.olderJobs+t.step, t.capacityBefore)), t.loops)
}

// Workers returns how many worker loops may currently run a job.
func (t *Throttle) Workers() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.capacity()
}

// AddHandlers adds delta to the number of handlers that are running in this
// process.
func (t *Throttle) AddHandlers(delta int64) { t.scheduler.Jobs().Add(delta) }

// AddLastAttempts adds delta to the number of running jobs that a timeout might
// end permanently.
func (t *Throttle) AddLastAttempts(delta int64) { t.lastAttempts.Add(delta) }

// Busy reports whether a job is running, or has started or ended within the
// last busyFor.
func (t *Throttle) Busy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.jobs > 0 || time.Since(t.progressed) < busyFor
}

const busyFor = 200 * time.Millisecond

// Run samples the scheduling delay and adjusts the limit, until ctx is done. It
// sleeps while there are no jobs to limit.
func (t *Throttle) Run(ctx context.Context) error {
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

// adjust updates the limit on running jobs. The lap argument is the latest
// sample of the scheduling delay. adjust returns a channel that fires when the
// next sample is due, or nil if no sample is needed until a job starts.
func (t *Throttle) adjust(lap time.Duration) <-chan time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.offerSlots()
	now := time.Now()
	// Use the longer of the last two samples, because a single sample may be
	// short by chance.
	t.lap, t.delay = lap, max(lap, t.lap)
	t.lapBegan, t.sampled = time.Time{}, now
	count := t.scheduler.Load()
	if t.load <= t.step {
		t.load = count
	}
	// Follow a rise of the load only gradually, because goroutines that wake up
	// just briefly cause spikes.
	t.load = min(count, t.load+1+(count-t.load)/4)
	// Count only the jobs whose handlers are running. The other jobs are being
	// acknowledged.
	running := min(t.jobs, int(t.scheduler.Jobs().Load()))
	// Let the number of waiting jobs decay slowly, so that a short burst of
	// load from the rest of the program does not reset it.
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
	// Raise the limit slowly, because the jobs that it lets start may wait at
	// first, and become CPU-bound only later.
	if now.Sub(t.grown) >= growEvery {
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

// holdBack lowers the limit on running jobs if the given load is too high, by
// the amount of the excess. It reports whether the throttle is holding back
// jobs.
//
// If the given load is too high but the smoothed load (t.load) is not, the
// excess is only a spike. holdBack reacts to a spike only if the current limit
// would let many more jobs start.
func (t *Throttle) holdBack(now time.Time, load int) bool {
	if t.room(load) >= 0 || t.room(t.load) >= 0 && t.limit <= t.jobs+t.share {
		return false
	}
	if t.heldSince.IsZero() {
		t.heldSince, t.lowestLoad, t.olderJobs, t.capacityBefore = now, load, t.jobs, t.capacity()
		t.holdBacks++
	}
	if load < t.lowestLoad && !t.progressed.After(t.heldSince) && t.scheduler.Jobs().Load() > int64(t.jobs) {
		// The load has fallen, although this call of Work has neither started
		// nor ended a job. Another call of Work may be reducing its own running
		// jobs. Reset heldSince, so that this throttle waits longer before it
		// guesses that its jobs are not CPU-bound.
		t.heldSince = now
	}
	t.lowestLoad, t.limit = min(t.lowestLoad, load), min(t.limit, max(t.jobs+t.room(load), 0))
	return true
}

// learn estimates how much of the load comes from the rest of the program (the
// host), and sets the ceiling on the load accordingly.
func (t *Throttle) learn(now time.Time) {
	processJobs, last := int(t.scheduler.Jobs().Load()), &t.lastEstimate
	if t.load < last.load {
		last.jobs, last.processJobs, last.load = t.jobs, processJobs, t.load
	}
	// If the rest of the program uses less CPU for a moment, new jobs should
	// not take up the freed capacity. So when the load dips, lower the ceiling
	// to at most last.margin above the load. This limits how much load jobs can
	// add in one dip, but long jobs can still accumulate over several dips.
	t.ceiling = max(min(t.ceiling, t.load+last.margin), t.share)
	// Estimate the load from the rest of the program. Other calls of Work may
	// be running jobs too, and the estimate includes at most t.share of their
	// jobs. Without this cap, the calls would keep raising their ceilings in
	// response to each other's jobs.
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
		// Raise the ceiling by one step, on the guess that the running jobs are
		// waiting. Add a little more, because the host's load varies.
		margin := min(t.step, t.loops-t.jobs) - 1 + max(t.lowestLoad-processJobs, 0)/8
		*last = estimate{jobs: t.jobs, processJobs: processJobs, load: t.lowestLoad, margin: margin, patience: patience}
		t.ceiling, t.heldSince = t.ceiling+margin-t.room(t.lowestLoad), time.Time{}
	}
}

// patience returns how long the throttle must hold back before it guesses that
// the running jobs are only waiting, and lets more jobs start (due). It also
// returns the patience to remember after that guess (next).
//
// If no job is finishing, the throttle waits only briefly before it lets more
// jobs start. This lets short jobs overtake long CPU-bound jobs, but it slows
// down the rest of the program. While jobs that take several seconds are
// running, the program's other writes take up to three times as long.
//
// The throttle backs off after a wrong guess. Suppose that it has let more jobs
// start, and the load has risen along with the number of jobs. The jobs were
// then CPU-bound after all, so the throttle waits four times as long before its
// next guess. This longer wait applies only while jobs are finishing, or in
// these cases, in which starting more jobs could do harm:
//
//   - The scheduling delay is getting close to what the session can survive.
//   - A job has timed out.
//   - Another call of Work is running jobs, whose timeouts this throttle would
//     not see.
//   - A job is on its last attempt. If Work has a Timeout and no Failed
//     queue, the throttle treats every attempt as a last attempt.
func (t *Throttle) patience(processJobs int) (due, next time.Duration) {
	last := t.lastEstimate
	harmless := t.strictSince.IsZero() && t.delay < t.safe/2 && processJobs <= t.jobs && t.lastAttempts.Load() == 0
	if harmless && time.Since(t.ended) >= StalledAfter {
		// Leave the remembered patience unchanged, because the rest of the
		// program may only be pausing.
		return minPatience, last.patience
	}
	d := max(last.patience, minPatience)
	if added := processJobs - last.processJobs; added > 0 && 2*(t.lowestLoad-last.load) >= added {
		d *= 4
	} else if added >= t.step {
		d = max(d/4, minPatience)
	}
	return d, d
}

// TimedOut records that a job, which started at began, has missed a deadline.
// The first time that this happens while too many jobs are CPU-bound, the
// throttle becomes strict: it resets its ceiling, which undoes its earlier
// guesses that jobs were only waiting.
//
// TimedOut reports whether the job started before the throttle became strict.
// Such a job may have timed out because too many jobs were running, so the
// caller can retry it without using up an attempt. Because the throttle becomes
// strict only once, a job that hangs still ends up as a dead letter.
func (t *Throttle) TimedOut(began time.Time) (forgiven bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if load := t.scheduler.Load(); t.strictSince.IsZero() && t.delay > t.tolerated && min(t.jobs, load) > t.share {
		t.ceiling, t.lastEstimate, t.strictSince = t.share, estimate{}, time.Now()
		t.holdBack(t.strictSince, load)
	}
	return began.Before(t.strictSince)
}

// Start reports whether a job that has been claimed may start. If so, the
// caller must pass holdBacks to Finish when the job has ended.
//
// The check is needed even after a claim, because many claims can already be in
// flight when the first of their jobs saturate the CPUs.
func (t *Throttle) Start() (holdBacks int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	// A sample is in progress, and its result may come too late. The delay is
	// at least as long as that sample has taken so far.
	if !t.lapBegan.IsZero() {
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
	// Assume that the new job is CPU-bound. If it only waits, the next sample
	// corrects the figure.
	t.lowestLoad++
	return t.holdBacks, true
}

func (t *Throttle) Finish(holdBacks int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs, t.progressed = t.jobs-1, time.Now()
	t.ended = t.progressed
	if holdBacks != t.holdBacks {
		t.olderJobs--
		if !t.heldSince.IsZero() && t.room(t.load) < 0 && t.jobs >= t.share {
			// This job may have been counted as part of the host's load, so
			// lower the ceiling by one now that the job has ended.
			t.heldSince, t.ceiling = t.progressed, max(t.ceiling-1, t.share)
		}
	}
}

// warn logs that the throttle is keeping a worker loop from claiming jobs. It
// logs at most once per call.LimitWarningInterval.
func (t *Throttle) warn() {
	t.mu.Lock()
	due := t.vacant() <= 0 && t.jobs >= t.step && time.Since(t.warned) >= call.LimitWarningInterval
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
