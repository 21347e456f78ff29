// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	cronPath     = "/cron"        // its instances have random policies, and operators pause and run it
	steadyCron   = "/cron-steady" // its instances agree, and must account for every tick
	steadyPeriod = 2 * time.Second
)

var cronSchedule = recipes.Every(700 * time.Millisecond)

// cronStart is a call of the job.
type cronStart struct {
	tick    int64 // in Unix nanoseconds
	attempt int
	token   zk.Token
}

// cronCheck records the runs of one job. Its instances are on members whose
// clocks are hours apart and jump.
type cronCheck struct {
	r *run

	mu       sync.Mutex
	starts   []cronStart
	finished map[int64]int // by tick: the attempt that a status has shown as finished
	manual   map[int64]bool
	requests int             // calls of RunNow that may have had an effect
	steady   map[int64]int64 // the runs of steadyCron, for noTickLost
}

func (r *run) cronPart() part {
	c := &cronCheck{r: r, finished: map[int64]int{}, manual: map[int64]bool{}, steady: map[int64]int64{}}
	return part{"Cron", 3, c.client, c.finish}
}

// client runs instances with random policies, each for a while.
func (c *cronCheck) client(i int, random *rand.Rand) {
	if i == 0 {
		own := rand.New(rand.NewPCG(random.Uint64(), 0))
		c.r.work.Go(func() { c.operate(own) })
	}
	for c.r.idle(random, 2000) {
		m := c.r.member(random.IntN(c.r.c.Len()))
		if m == nil {
			continue
		}
		cron := recipes.NewCron(c.r.orRemote(m, random), cronPath, cronSchedule)
		cron.Overlap, cron.MaxAttempts = recipes.Overlap(random.IntN(3)), random.IntN(4)
		cron.CatchUp, cron.MaxDelay = random.IntN(2) == 0, millis(random.IntN(3)*2000)
		ctx, cancel := context.WithTimeout(c.r.ctx, millis(1000+random.IntN(15000)))
		c.r.work.Go(func() { c.watch(ctx, m) })
		steady := c.r.orRemote(m, random)
		c.r.work.Go(func() { c.runSteady(ctx, steady) })
		cron.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
			c.r.did("Cron")
			c.started(tick)
			switch random.IntN(8) {
			case 0:
				return errors.New("the job has failed")
			case 1: // it ignores its context
				sleep(context.Background(), millis(random.IntN(3000)))
				return nil
			}
			sleep(ctx, millis(random.IntN(900)))
			return ctx.Err()
		})
		cancel()
	}
}

// operate pauses, resumes and runs the job, without knowing its schedule.
func (c *cronCheck) operate(random *rand.Rand) {
	for c.r.idle(random, 6000) {
		m := c.r.member(random.IntN(c.r.c.Len()))
		if m == nil {
			continue
		}
		s, err := c.r.orRemote(m, random).Session(c.r.ctx)
		if err != nil {
			continue
		}
		job := recipes.NewCron(s, cronPath, nil)
		paused := random.IntN(2) == 0 && job.SetPaused(c.r.ctx, true) == nil
		if err := job.RunNow(c.r.ctx); err == nil || zk.MaybeApplied(err) {
			c.mu.Lock()
			c.requests++
			c.mu.Unlock()
		}
		if paused {
			c.observePause(s, random)
		}
		job.SetPaused(c.r.ctx, false)
	}
}

// observePause checks that only manual runs begin during a pause (CRON-S6).
func (c *cronCheck) observePause(s *zk.Session, random *rand.Rand) {
	job := recipes.NewCron(s, cronPath, nil)
	before, err := job.Status(c.r.ctx)
	if err != nil || !before.Paused || !c.r.idle(random, 3000) {
		return
	}
	// If it is still paused, it has been all along: there is only one operator.
	after, err := job.Status(c.r.ctx)
	if err == nil && after.Paused && !after.Manual && after.Last.After(before.Last) {
		c.r.t.Errorf("the tick of %v has begun in a pause", after.Last)
	}
}

// runSteady is an instance of a job that gives up no tick. It is mostly idle, so
// it often moves.
func (c *cronCheck) runSteady(ctx context.Context, src zk.SessionSource) {
	cron := recipes.NewCron(src, steadyCron, recipes.Every(steadyPeriod))
	cron.Overlap, cron.MaxAttempts = recipes.OverlapWait, 1000
	cron.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
		st, err := cron.Status(ctx)
		c.mu.Lock()
		if n := tick.Time.UnixNano() / int64(steadyPeriod); err == nil && st.Last.Equal(tick.Time) {
			c.steady[n] = st.Skipped
		} else if _, seen := c.steady[n]; !seen {
			c.steady[n] = -1
		}
		c.mu.Unlock()
		sleep(ctx, steadyPeriod/4)
		if errors.Is(tick.Err(), zk.ErrNoNode) { // CRON-S8
			c.r.t.Errorf("a takeover has interrupted the run of %v", tick.Time)
		}
		return nil
	})
}

// noTickLost checks that each tick between two runs has run or is counted as
// skipped (CRON-S5). runs has the count at each run by the number of its tick,
// or -1 where that is unknown.
func noTickLost(runs map[int64]int64) error {
	ticks, from := slices.Sorted(maps.Keys(runs)), -1
	for i, tick := range ticks {
		if runs[tick] < 0 {
			continue
		}
		if from >= 0 {
			missing, skipped := tick-ticks[from]-int64(i-from), runs[tick]-runs[ticks[from]]
			if missing != skipped && missing < 9999 { // beyond that they are not counted
				return fmt.Errorf("%d ticks before tick %d have not run, but %d were skipped", missing, tick, skipped)
			}
		}
		from = i
	}
	return nil
}

func (c *cronCheck) started(tick *recipes.Tick) {
	if now := tick.Session().Now(); tick.Attempt == 1 && !tick.Manual && now.Before(tick.Time) { // CRON-S1
		c.r.t.Errorf("the tick of %v starts at %v, want no earlier start", tick.Time, now)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.starts = append(c.starts, cronStart{tick.Time.UnixNano(), tick.Attempt, tick.Token()})
	if tick.Manual {
		c.manual[tick.Time.UnixNano()] = true
	}
}

// finish checks that the job runs again after healing (CRON-L1), and then the
// history.
func (c *cronCheck) finish(ctx context.Context, s *zk.Session) error {
	if err := recipes.NewCron(s, cronPath, nil).SetPaused(ctx, false); err != nil && !errors.Is(err, zk.ErrNoNode) {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	err := recipes.NewCron(s.Member(), cronPath, cronSchedule).Run(running, func(_ context.Context, tick *recipes.Tick) error {
		c.started(tick)
		stop()
		return nil
	})
	if ctx.Err() != nil || !recipes.Ended(running, err) {
		return fmt.Errorf("the job does not run after healing: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.manual) > c.requests { // CRON-S7
		return fmt.Errorf("%d manual runs for %d requests", len(c.manual), c.requests)
	}
	return errors.Join(oncePerTick(c.starts, c.finished), noTickLost(c.steady))
}

// watch notes the outcomes that m shows.
func (c *cronCheck) watch(ctx context.Context, m *zk.Member) {
	for sleep(ctx, 200*time.Millisecond) {
		if st, err := recipes.NewCron(m, cronPath, nil).Status(ctx); err == nil && !st.Finished.IsZero() {
			c.mu.Lock()
			if _, seen := c.finished[st.Last.UnixNano()]; !seen {
				c.finished[st.Last.UnixNano()] = st.Attempt
			}
			c.mu.Unlock()
		}
	}
}

// oncePerTick checks that, in the order of their tokens, runs are in the order
// of their ticks. A tick is repeated only by a later leader, as a later
// attempt, and never once it has an outcome (CRON-S1 to CRON-S3).
func oncePerTick(starts []cronStart, finished map[int64]int) error {
	slices.SortStableFunc(starts, func(a, b cronStart) int { return cmp.Compare(a.token, b.token) })
	for i, s := range starts {
		if last, ok := finished[s.tick]; ok && s.attempt > last {
			return fmt.Errorf("%+v starts after attempt %d has finished", s, last)
		}
		if i == 0 {
			continue
		}
		if p := starts[i-1]; s.tick < p.tick || s.tick == p.tick && (s.attempt <= p.attempt || s.token == p.token) {
			return fmt.Errorf("%+v starts after %+v", s, p)
		}
	}
	return nil
}

func TestCronChecker(t *testing.T) {
	for _, c := range []struct {
		name   string
		ok     bool
		starts []cronStart
	}{
		{"in order, with a retry", true, []cronStart{{1, 1, 1}, {2, 2, 2}, {2, 1, 1}, {4, 1, 2}}},
		{"one attempt twice", false, []cronStart{{2, 1, 1}, {2, 1, 2}}},
		{"twice by one leader", false, []cronStart{{2, 1, 1}, {2, 2, 1}}},
		{"an earlier tick", false, []cronStart{{3, 1, 1}, {2, 1, 2}}},
		{"after its outcome", false, []cronStart{{1, 1, 1}, {1, 2, 2}}},
	} {
		if err := oncePerTick(c.starts, map[int64]int{1: 1}); (err == nil) != c.ok {
			t.Errorf("%s: got %v, want it to pass: %v", c.name, err, c.ok)
		}
	}
	if err := noTickLost(map[int64]int64{1: 5, 2: -1, 5: 7}); err != nil {
		t.Error(err)
	}
	if noTickLost(map[int64]int64{1: 5, 2: -1, 5: 6}) == nil {
		t.Error("a lost tick goes unnoticed")
	}
}
