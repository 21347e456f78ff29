// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	orderedName     = "order keys, limit and Cancel"
	orderedPath     = "/ordered/jobs"
	orderedDonePath = "/ordered-done"
	orderedKeys     = 3
	orderedLimit    = 2
	orderedKeep     = 365 * 24 * time.Hour
)

// orderedCheck follows jobs with ids and order keys through a queue that has a
// limit, and is paused now and then (Q-S14 to Q-S17).
type orderedCheck struct {
	r *run

	producing sync.Mutex // so that jobs are enqueued in the order of their numbers
	limited   bool

	pausing sync.Mutex
	unsure  bool // a resume may still take effect, at any time

	mu       sync.Mutex
	stored   []bool       // by job: Enqueue has succeeded
	canceled map[int]bool // Cancel has reported true
	pauses   [][2]zk.Zxid // the queue was paused after the first, up to the second
	claims   []zk.Token
	wrong    error
}

func (r *run) orderedPart() part {
	c := &orderedCheck{r: r, canceled: map[int]bool{}}
	return part{orderedName, 4, c.client, c.finish}
}

func (c *orderedCheck) note(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *orderedCheck) client(_ int, random *rand.Rand) {
	for c.r.idle(random, 1000) {
		s, err := c.r.source(random)
		if err != nil {
			continue
		}
		c.r.did(orderedName)
		ctx, cancel := context.WithTimeout(c.r.ctx, millis(1+random.IntN(2500)))
		switch q := recipes.NewQueue[int](s, orderedPath); random.IntN(8) {
		case 0, 1, 2:
			c.enqueue(ctx, q, random)
		case 3, 4, 5:
			c.work(ctx, q)
		case 6:
			c.cancel(ctx, q, random)
		case 7:
			c.pause(ctx, s, q)
		}
		cancel()
	}
}

func (c *orderedCheck) enqueue(ctx context.Context, q *recipes.Queue[int], random *rand.Rand) {
	if !c.producing.TryLock() {
		return
	}
	defer c.producing.Unlock()
	c.limited = c.limited || q.SetLimit(ctx, orderedLimit) == nil
	if !c.limited {
		return
	}
	for range 4 {
		var job int
		c.note(func() { job, c.stored = len(c.stored), append(c.stored, false) })
		_, err := q.Enqueue(ctx, job, recipes.EnqueueOptions{
			ID: strconv.Itoa(job), Keep: orderedKeep, OrderKey: strconv.Itoa(job % orderedKeys),
			Priority: random.IntN(3), Delay: millis(100 * random.IntN(3)),
		})
		c.note(func() { c.stored[job] = err == nil })
	}
}

// work fails some jobs once. It acknowledges the others itself, or leaves that
// and the next claim to Work.
func (c *orderedCheck) work(ctx context.Context, q *recipes.Queue[int]) {
	q.Work(ctx, 2, recipes.Retry[int]{After: 50 * time.Millisecond}, func(ctx context.Context, m *recipes.Message[int]) error {
		claims, _, _ := m.Session().Children(ctx, orderedPath+"/taken")
		sameKey := strings.Count(strings.Join(claims, " "), fmt.Sprintf("=%d,", m.Value%orderedKeys))
		c.note(func() {
			c.claims = append(c.claims, m.Token())
			if len(claims) > orderedLimit || sameKey > 1 {
				c.wrong = fmt.Errorf("claims at the same time: %q", claims)
			}
		})
		if !sleep(ctx, 30*time.Millisecond) || m.Value%5 == 0 && m.Deliveries() == 1 {
			return errors.New("not this time")
		}
		m.Result = []byte(m.ID())
		done := zk.OpCreate(orderedDonePath+"/job-", m.Result, zk.Sequential|zk.Parents)
		if m.Value%2 == 0 {
			return m.AckWith(ctx, done)
		}
		_, err := m.Fenced().Do(ctx, done)
		return err
	})
}

func (c *orderedCheck) cancel(ctx context.Context, q *recipes.Queue[int], random *rand.Rand) {
	var job int
	c.note(func() { job = len(c.stored) - 1 - random.IntN(6) })
	if canceled, _ := q.Cancel(ctx, strconv.Itoa(job)); canceled {
		c.note(func() { c.canceled[job] = true })
	}
}

func (c *orderedCheck) pause(ctx context.Context, s *zk.Session, q *recipes.Queue[int]) {
	if !c.pausing.TryLock() {
		return
	}
	defer c.pausing.Unlock()
	if q.SetPaused(ctx, true) == nil && !c.unsure {
		from := s.LastZxid()
		sleep(ctx, 300*time.Millisecond)
		c.note(func() { c.pauses = append(c.pauses, [2]zk.Zxid{from, s.LastZxid()}) })
	}
	c.unsure = zk.MaybeApplied(q.SetPaused(c.r.ctx, false)) || c.unsure
}

// finish works until the queue is empty, and then checks what was done.
func (c *orderedCheck) finish(ctx context.Context, s *zk.Session) error {
	q := recipes.NewQueue[int](s, orderedPath)
	for left := 1; left > 0; {
		err := q.SetPaused(ctx, false)
		some, cancel := context.WithTimeout(ctx, time.Second)
		c.work(some, q)
		cancel()
		left, _ = q.Len(ctx)
		if err != nil || ctx.Err() != nil {
			return fmt.Errorf("the queue does not become empty: %w; it has:%s", errors.Join(err, ctx.Err()), znodesBelow(s, orderedPath))
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.r.t.Logf("ordered jobs: %d, %d canceled, %d claims, %d pauses", len(c.stored), len(c.canceled), len(c.claims), len(c.pauses))
	for _, pause := range c.pauses {
		for _, claim := range c.claims {
			if z := zk.Zxid(claim); z > pause[0] && z <= pause[1] {
				return fmt.Errorf("a claim at %v, during the pause %v", z, pause)
			}
		}
	}
	return errors.Join(c.wrong, c.checkOutcomes(ctx, s, q))
}

func (c *orderedCheck) checkOutcomes(ctx context.Context, s *zk.Session, q *recipes.Queue[int]) error {
	runs, last := map[int]int{}, [orderedKeys]int{}
	for z, err := range s.Sequential(ctx, orderedDonePath) {
		if errors.Is(err, zk.ErrNoNode) {
			break
		}
		job, _ := strconv.Atoi(z.Data)
		runs[job]++
		if err != nil || c.stored[job] && job < last[job%orderedKeys] {
			return fmt.Errorf("job %d ran after job %d: %w", job, last[job%orderedKeys], err)
		}
		if c.stored[job] { // the others may have been enqueued late
			last[job%orderedKeys] = job
		}
	}
	for job, stored := range c.stored {
		got, err := q.Job(ctx, strconv.Itoa(job))
		switch once := job%2 == 0; {
		case errors.Is(err, zk.ErrNoNode) && !stored && runs[job] == 0:
		case got.Status == recipes.JobCanceled && (runs[job] == 0 || !once):
		case got.Status == recipes.JobDone && string(got.Result) == got.ID && !c.canceled[job] &&
			(runs[job] == 1 || runs[job] > 1 && !once):
		default:
			return fmt.Errorf("job %d ran %d times, canceled: %v, and is %+v: %w", job, runs[job], c.canceled[job], got, err)
		}
	}
	return nil
}
