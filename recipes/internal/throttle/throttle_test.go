// SPDX-License-Identifier: Apache-2.0

package throttle

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Each of these runs needs the rule that it is named after. Without it, more jobs compute.
func TestThrottleRulesKeepComputingJobsFew(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	short, long := []modelJobs{{n: 9999, cpu: 400 * ms}}, []modelJobs{{n: 9999, cpu: 3 * s}}
	varying := modelLoad{[]int{8, 16, 24, 12, 20}, 3 * s}
	for rule, row := range map[string]struct {
		host   modelLoad
		queues [][]modelJobs
		most   int
	}{
		"no job counts as waiting while the session is in danger": {
			steadyLoad(30), [][]modelJobs{{{n: 30, wait: 5 * s}, short[0]}}, 24,
		},
		"holding back never raises the capacity":          {steadyLoad(0), [][]modelJobs{short}, 19},
		"the delay is the longer of two laps":             {modelLoad{[]int{20, 0}, 200 * ms}, [][]modelJobs{long}, 16},
		"the estimate follows the lowest load":            {varying, [][]modelJobs{{{n: 9999, cpu: time.Hour}}}, 35},
		"a starting job raises the lowest load":           {varying, [][]modelJobs{long}, 22},
		"the patience outlasts a pause of the host":       {modelLoad{[]int{16, 16, 16, 0}, 3 * s}, [][]modelJobs{long}, 26},
		"the patience grows beside another Work":          {steadyLoad(0), [][]modelJobs{{{n: 4, wait: time.Hour}}, long}, 20},
		"the patience grows while jobs end":               {steadyLoad(2), [][]modelJobs{{{n: 9, cpu: time.Hour}, short[0]}}, 17},
		"another Work may be giving way":                  {varying, [][]modelJobs{short, long}, 32},
		"other calls count as the host's up to one share": {steadyLoad(30), [][]modelJobs{short, short, short, short}, 40},
	} {
		t.Run(rule, func(t *testing.T) {
			if got := runModel(t, row.host, row.queues...).mostComputing; got > row.most {
				t.Errorf("%d jobs compute at once, want at most %d", got, row.most)
			}
		})
	}
}

// Each of these runs needs the rule that it is named after. Without it, fewer jobs that only wait get a worker.
func TestThrottleRulesLetWaitingJobsRun(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	busy := []int{40, 48}
	for rule, row := range map[string]struct {
		host      modelLoad
		computing int // jobs that come first, and do not end
		wait      time.Duration
		least     int
	}{
		"half of the added jobs count as waiting":          {steadyLoad(16), 16, 500 * ms, 800},
		"the load is smoothed":                             {modelLoad{busy, 100 * ms}, 0, 500 * ms, 1500},
		"a spike is ignored":                               {modelLoad{busy, 100 * ms}, 0, 2 * s, 1500},
		"with few jobs the rest of the load is the host's": {modelLoad{busy, 3 * s}, 0, 2 * s, 500},
		"the margin grows by an eighth of the host's load": {steadyLoad(30), 16, 2 * s, 300},
		"the patience falls to a quarter":                  {modelLoad{busy, 3 * s}, 14, time.Hour, 55},
		"the patience does not grow far from danger":       {steadyLoad(0), 20, 2 * s, 900},
	} {
		t.Run(rule, func(t *testing.T) {
			jobs := []modelJobs{{n: row.computing, cpu: time.Hour}, {n: 9999, wait: row.wait}}
			if got := runModel(t, row.host, jobs).waiters; got < row.least {
				t.Errorf("%d jobs that wait have started, want at least %d", got, row.least)
			}
		})
	}
}

// The guesses before the first timeout have not made the patience grow. It must begin anew, or more follow at once.
func TestThrottleIsStrictAfterATimeout(t *testing.T) {
	jobs := []modelJobs{{n: 9999, cpu: 2 * time.Second, timeout: 13 * time.Second}}
	if n := runModel(t, steadyLoad(2), jobs).lostAttempts; n > 0 {
		t.Errorf("%d attempts are lost, want none", n)
	}
}

// The model drives throttles without an ensemble and on one goroutine, so that every run is the same.
const modelTick = 20 * time.Millisecond

// modelHost is a process with two processors. Each goroutine that computes adds 10 ms to a lap.
type modelHost struct {
	own, computing int
	jobs           atomic.Int64

	mostComputing int // jobs at one time
	waiters       int // jobs that only wait, and have started
	lostAttempts  int // by a timeout that was not forgiven
}

func (*modelHost) Procs() int            { return 2 }
func (*modelHost) Yield()                {}
func (h *modelHost) Load() int           { return h.own + h.computing }
func (h *modelHost) Jobs() *atomic.Int64 { return &h.jobs }
func (h *modelHost) lap() time.Duration  { return time.Duration(h.Load()) * 10 * time.Millisecond }

// modelJobs are n jobs that each wait or compute. A timeout of 0 means none.
type modelJobs struct {
	n                  int
	wait, cpu, timeout time.Duration
}

type modelJob struct {
	modelJobs
	began     time.Time
	left      time.Duration
	holdBacks int
}

// modelWork is one call of Work.
type modelWork struct {
	*Throttle
	host    *modelHost
	backlog []modelJobs
	running []*modelJob
	due     <-chan time.Time
	lapEnds time.Time // zero between samples
}

// modelLoad is the host's own load, which takes each value in turn for one phase.
type modelLoad struct {
	values []int
	phase  time.Duration
}

func steadyLoad(n int) modelLoad { return modelLoad{[]int{n}, time.Hour} }

// runModel gives each queue a Work with 100 workers for a minute.
func runModel(t *testing.T, own modelLoad, queues ...[]modelJobs) *modelHost {
	h := &modelHost{}
	synctest.Test(t, func(t *testing.T) {
		ctx := context.WithValue(t.Context(), SchedulerKey{}, h)
		var works []*modelWork
		for _, backlog := range queues {
			throttle := New(ctx, 100, 10*time.Second, false, slog.New(slog.DiscardHandler))
			works = append(works, &modelWork{Throttle: throttle, host: h, backlog: slices.Clone(backlog)})
		}
		for passed := time.Duration(0); passed < time.Minute; passed += modelTick {
			h.own = own.values[int(passed/own.phase)%len(own.values)]
			for _, w := range works {
				w.advance()
				w.sample()
				w.startOne()
			}
			time.Sleep(modelTick)
		}
	})
	return h
}

// advance lets the running jobs have one tick.
func (w *modelWork) advance() {
	share := 2 * modelTick / time.Duration(max(w.host.Load(), 2))
	w.running = slices.DeleteFunc(w.running, func(j *modelJob) bool {
		if j.cpu > 0 {
			j.left -= share
		} else {
			j.left -= modelTick
		}
		switch {
		case j.left <= 0:
		case j.timeout == 0 || time.Since(j.began) < j.timeout:
			return false
		case !w.TimedOut(j.began):
			w.host.lostAttempts++
		}
		if j.cpu > 0 {
			w.host.computing--
		}
		w.host.jobs.Add(-1)
		w.Finish(j.holdBacks)
		return true
	})
}

// sample does what Throttle.Run does.
func (w *modelWork) sample() {
	now := time.Now()
	if w.lapEnds.IsZero() {
		select {
		case <-w.wake:
		default:
			select {
			case <-w.due:
			default:
				return
			}
		}
		w.lapBegan, w.lapEnds = now, now.Add(w.host.lap())
	}
	if !now.Before(w.lapEnds) {
		w.due, w.lapEnds = w.adjust(w.lapEnds.Sub(w.lapBegan)), time.Time{}
	}
}

func (w *modelWork) startOne() {
	i := slices.IndexFunc(w.backlog, func(j modelJobs) bool { return j.n > 0 })
	if i < 0 || len(w.running) >= w.Workers() {
		return
	}
	holdBacks, ok := w.Start()
	if !ok {
		return
	}
	next := &w.backlog[i]
	next.n--
	w.running = append(w.running, &modelJob{modelJobs: *next, began: time.Now(), left: next.wait + next.cpu, holdBacks: holdBacks})
	w.host.jobs.Add(1)
	if next.cpu > 0 {
		w.host.computing++
		w.host.mostComputing = max(w.host.mostComputing, w.host.computing)
	} else {
		w.host.waiters++
	}
}
