// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const cronPath = "/cron"

var cronSchedule = recipes.Every(700 * time.Millisecond)

// cronStart is a call of the job.
type cronStart struct {
	tick    int64 // in Unix milliseconds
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
}

func (r *run) cronPart() part {
	c := &cronCheck{r: r, finished: map[int64]int{}}
	return part{"Cron", 3, c.client, c.finish}
}

// client runs instances with random policies, each for a while.
func (c *cronCheck) client(_ int, random *rand.Rand) {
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

func (c *cronCheck) started(tick *recipes.Tick) {
	if now := tick.Session().Now(); tick.Attempt == 1 && now.Before(tick.Time) { // CRON-S1
		c.r.t.Errorf("the tick of %v starts at %v", tick.Time, now)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.starts = append(c.starts, cronStart{tick.Time.UnixMilli(), tick.Attempt, tick.Token()})
}

// finish checks that the job runs again after healing (CRON-L1), and then the
// history.
func (c *cronCheck) finish(ctx context.Context, s *zk.Session) error {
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
	return oncePerTick(c.starts, c.finished)
}

// watch notes the outcomes that m shows.
func (c *cronCheck) watch(ctx context.Context, m *zk.Member) {
	for sleep(ctx, 200*time.Millisecond) {
		if st, err := recipes.NewCron(m, cronPath, nil).Status(ctx); err == nil && !st.Finished.IsZero() {
			c.mu.Lock()
			if _, seen := c.finished[st.Last.UnixMilli()]; !seen {
				c.finished[st.Last.UnixMilli()] = st.Attempt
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
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
