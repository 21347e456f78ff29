// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	prefetchName     = "Prefetch and EnqueueOps"
	prefetchPath     = "/prefetch/jobs"
	prefetchDeadPath = "/prefetch/dead"
	prefetchBatch    = 12
	prefetchKeys     = 4
	prefetchTimes    = 5 // more than the random faults take from one job
)

// prefetchCheck follows batches of jobs through workers that prefetch, and that
// some jobs crash (Q-S20 to Q-S23). A job is its number. Each worker runs one job at
// a time, so only its buffer and its acknowledgements are the neighbours of a crash.
type prefetchCheck struct {
	r *run

	producing sync.Mutex // so that jobs are enqueued in the order of their numbers

	mu     sync.Mutex
	stored []bool // by batch: its transaction has succeeded
	runs   map[int]int
	starts []jobStart
	wrong  error
}

type jobStart struct {
	job   int
	token zk.Token
}

func isPoison(job int) bool { return job%(3*prefetchBatch) == 7 }

// prefetchKey gives half of the jobs an order key.
func prefetchKey(job int) string {
	if job%2 == 1 {
		return ""
	}
	return strconv.Itoa(job / 2 % prefetchKeys)
}

func (r *run) prefetchPart() part {
	c := &prefetchCheck{r: r, runs: map[int]int{}}
	return part{prefetchName, 2, c.client, c.finish}
}

func (c *prefetchCheck) client(_ int, random *rand.Rand) {
	for c.r.idle(random, 2000) {
		m := c.r.member(random.IntN(c.r.c.Len()))
		if m == nil {
			continue
		}
		c.r.did(prefetchName)
		ctx, cancel := context.WithTimeout(c.r.ctx, millis(1+random.IntN(2500)))
		s, err := c.r.orRemote(m, random).NewSession(ctx, zk.SessionConfig{Name: "room"})
		if err == nil {
			if random.IntN(3) == 0 {
				c.enqueue(ctx, s)
			}
			c.work(ctx, s)
			s.Close()
		}
		cancel()
	}
}

func (c *prefetchCheck) enqueue(ctx context.Context, s *zk.Session) {
	if !c.producing.TryLock() {
		return
	}
	defer c.producing.Unlock()
	c.mu.Lock()
	batch := len(c.stored)
	c.stored = append(c.stored, false)
	c.mu.Unlock()
	q := recipes.NewQueue[int](s, prefetchPath)
	var all []zk.Op
	for job := batch * prefetchBatch; job < (batch+1)*prefetchBatch; job++ {
		opt := recipes.EnqueueOptions{OrderKey: prefetchKey(job)}
		if job%3 == 0 {
			opt.ID = strconv.Itoa(job)
		}
		ops, err := q.EnqueueOps(ctx, job, opt)
		if err != nil {
			return
		}
		all = append(all, ops...)
	}
	_, err := s.Txn(ctx, all...)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stored[batch] = err == nil
}

// work runs jobs until ctx is done, or until one crashes it by ending its session.
func (c *prefetchCheck) work(ctx context.Context, s *zk.Session) {
	lease := s.Context()
	retry := recipes.Retry[int]{Prefetch: 8, Times: prefetchTimes, Failed: recipes.NewQueue[int](s, prefetchDeadPath)}
	recipes.NewQueue[int](s, prefetchPath).Work(ctx, 1, retry, func(ctx context.Context, m *recipes.Message[int]) error {
		other := otherRetry(ctx, m)
		c.mu.Lock()
		if other != "" && lease.Err() == nil { // the claims of a lost lease go in the background
			c.wrong = fmt.Errorf("job %d runs while its worker holds %s, want no other retry", m.Value, other)
		}
		c.runs[m.Value]++
		c.starts = append(c.starts, jobStart{m.Value, m.Token()})
		c.mu.Unlock()
		switch {
		case isPoison(m.Value):
			s.Close()
		case m.Value%29 == 28: // the buffer is returned meanwhile
			sleep(ctx, 300*time.Millisecond)
		}
		return nil
	})
}

// otherRetry returns a further claim of m's session whose job has already used
// up an attempt, or "". A crash would cost that job a second attempt.
func otherRetry(ctx context.Context, m *recipes.Message[int]) string {
	for z, err := range m.Session().Sequential(ctx, prefetchPath+"/taken") {
		if err != nil || z.Stat.EphemeralOwner != m.Session().ID() || z.Path == m.Path() {
			continue
		}
		// A delivery raises an entry's Cversion by two, and a refund its Version
		// by one. A later Pzxid belongs to a later claim.
		entry, _, _ := m.Session().Exists(ctx, prefetchPath+"/entries/"+path.Base(z.Path))
		if entry.Pzxid == z.Stat.Czxid && entry.Cversion/2-entry.Version > 1 {
			return z.Path
		}
	}
	return ""
}

// finish works until the queue is empty, and then checks what has run.
func (c *prefetchCheck) finish(ctx context.Context, s *zk.Session) error {
	for left := 1; left > 0; {
		own, err := c.r.origin(s).(process).NewSession(ctx, zk.SessionConfig{Name: "room"})
		if err == nil {
			some, cancel := context.WithTimeout(ctx, time.Second)
			c.work(some, own)
			cancel()
			own.Close()
			err = s.Sync(ctx)
		}
		if err == nil {
			left, err = recipes.NewQueue[int](s, prefetchPath).Len(ctx)
		}
		if err != nil {
			return fmt.Errorf("the queue does not become empty: %w", err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for letter, err := range recipes.NewQueue[int](s, prefetchDeadPath).Jobs(ctx, "") {
		if err != nil || !isPoison(letter.Value) || c.runs[letter.Value] > prefetchTimes {
			return fmt.Errorf("got the dead letter %+v after %d runs, %w; want only poison jobs, after at most %d",
				letter, c.runs[letter.Value], err, prefetchTimes)
		}
		c.runs[letter.Value]++ // it may have lost all its attempts before it could start
	}
	return errors.Join(c.wrong, c.checkRuns(), c.checkOrder())
}

// checkRuns checks that a batch has run as a whole, or else was not stored.
func (c *prefetchCheck) checkRuns() error {
	for batch, stored := range c.stored {
		ran := 0
		for i := range prefetchBatch {
			ran += min(c.runs[batch*prefetchBatch+i], 1)
		}
		if ran != prefetchBatch && (stored || ran > 0) {
			return fmt.Errorf("%d jobs of batch %d have run, want %d", ran, batch, prefetchBatch)
		}
	}
	return nil
}

// checkOrder checks that the jobs of a key were claimed one by one, in order. A
// batch with an unknown outcome may have been enqueued late.
func (c *prefetchCheck) checkOrder() error {
	batched := 0
	for i, a := range c.starts {
		if i > 0 && c.starts[i-1].token == a.token {
			batched++
		}
		key := prefetchKey(a.job)
		for _, b := range c.starts {
			known := c.stored[a.job/prefetchBatch] && c.stored[b.job/prefetchBatch]
			if key != "" && key == prefetchKey(b.job) && known && a.job < b.job && a.token >= b.token {
				return fmt.Errorf("job %d was claimed at %v, and job %d of the same key at %v", a.job, a.token, b.job, b.token)
			}
		}
	}
	c.r.t.Logf("prefetched jobs: %d, %d starts, %d of them after another of their batch", len(c.runs), len(c.starts), batched)
	return nil
}
