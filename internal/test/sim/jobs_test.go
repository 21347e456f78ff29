// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	jobsPath     = "/jobs/waiting"
	jobsDeadPath = "/jobs/dead"
	jobsDonePath = "/jobs-done"
	jobAttempts  = 2
)

// A job is a number, whose remainder says what happens when it runs.
const (
	jobSucceeds = iota
	jobFails
	jobCrashes
	jobUndecodable
	jobKinds
)

// jobCodec finds some of the jobs that it encodes damaged.
type jobCodec struct{ recipes.JSON[int] }

func (c jobCodec) Decode(b []byte) (int, error) {
	job, err := c.JSON.Decode(b)
	if job%jobKinds == jobUndecodable {
		return c.JSON.Decode(append(b, '{'))
	}
	return job, err
}

// jobsCheck follows jobs through retries, dead letters and redrives.
type jobsCheck struct {
	r      *run
	layout recipes.Layout

	mu       sync.Mutex
	next     int
	added    map[int]int // by job: the calls of Enqueue that reported true
	stored   map[int]bool
	crashes  map[int]int
	redrives map[int]int // that may have moved the job
}

func (r *run) jobsPart() part {
	c := &jobsCheck{
		r: r, layout: [...]recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay}[r.seed%3],
		added: map[int]int{}, stored: map[int]bool{}, crashes: map[int]int{}, redrives: map[int]int{},
	}
	return part{"Work and Redrive", 3, c.client, c.finish}
}

func (c *jobsCheck) queue(s *zk.Session, path string) *recipes.Queue[int] {
	return &recipes.Queue[int]{Session: s, Path: path, Codec: jobCodec{}, Layout: c.layout}
}

func (c *jobsCheck) client(_ int, random *rand.Rand) {
	for c.r.idle(random, 2000) {
		s, err := c.r.source(random)
		if err != nil {
			continue
		}
		c.r.did("Work and Redrive")
		ctx, cancel := context.WithTimeout(c.r.ctx, millis(1+random.IntN(2500)))
		switch random.IntN(5) {
		case 0, 1:
			c.enqueue(ctx, s, random)
		case 2, 3:
			c.work(ctx, s)
		case 4:
			c.redrive(ctx, s, random)
		}
		cancel()
	}
}

// enqueue enqueues one job through two members at once.
func (c *jobsCheck) enqueue(ctx context.Context, s *zk.Session, random *rand.Rand) {
	c.mu.Lock()
	job := c.next
	c.next++
	c.mu.Unlock()
	other, err := c.r.source(random)
	if err != nil {
		other = s
	}
	var both sync.WaitGroup
	defer both.Wait()
	for _, s := range []*zk.Session{s, other} {
		both.Go(func() {
			opt := recipes.EnqueueOptions{Key: strconv.Itoa(job), Window: 365 * 24 * time.Hour}
			added, err := c.queue(s, jobsPath).Enqueue(ctx, job, opt)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.stored[job] = c.stored[job] || err == nil
			if added {
				c.added[job]++
			}
		})
	}
}

func (c *jobsCheck) work(ctx context.Context, s *zk.Session) error {
	retry := recipes.Retry[int]{After: 100 * time.Millisecond, Times: jobAttempts, Failed: c.queue(s, jobsDeadPath)}
	return c.queue(s, jobsPath).Work(ctx, 2, retry, func(ctx context.Context, m *recipes.Message[int]) error {
		if !sleep(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
		switch m.Value % jobKinds {
		case jobFails:
			return errors.New("the job has failed")
		case jobCrashes: // the claim ends without a result
			c.mu.Lock()
			c.crashes[m.Value]++
			c.mu.Unlock()
			m.Close()
			return nil
		}
		return m.AckWith(ctx, zk.OpCreate(jobsDonePath+"/job-", fmt.Append(nil, m.Value), zk.Sequential|zk.Parents))
	})
}

// redrive moves the oldest dead letters back, as this member knows them.
func (c *jobsCheck) redrive(ctx context.Context, s *zk.Session, random *rand.Rand) {
	dead := c.queue(s, jobsDeadPath)
	left := 1 + random.IntN(3)
	for letter := range dead.Jobs(ctx, "") {
		left--
		if left < 0 || letter.Name == "" {
			return
		}
		if moved, err := dead.RedriveJobs(ctx, nil, letter.Name); moved > 0 || zk.MaybeApplied(err) {
			job, _ := strconv.Atoi(string(letter.Data))
			c.mu.Lock()
			c.redrives[job]++
			c.mu.Unlock()
		}
	}
}

// znodesBelow describes a subtree.
func znodesBelow(s *zk.Session, path string) (text string) {
	for z, err := range s.Walk(context.Background(), path) {
		if err != nil {
			return text + " " + err.Error()
		}
		text += fmt.Sprintf("\n%s, owner %v, modified %v: %q", z.Path, z.Stat.EphemeralOwner, z.Stat.Mtime, z.Data)
	}
	return text
}

// finish works until the queue is empty, which it never is if a job is
// redelivered forever (Q-S9). Then every job must be done or dead, once.
func (c *jobsCheck) finish(ctx context.Context, s *zk.Session) error {
	for {
		some, cancel := context.WithTimeout(ctx, time.Second)
		c.work(some, s)
		cancel()
		if err := s.Sync(ctx); err != nil {
			return fmt.Errorf("the queue does not become empty: %w; it has:%s", err, znodesBelow(s, jobsPath))
		}
		if n, err := c.queue(s, jobsPath).Len(ctx); n == 0 && err == nil {
			break
		}
	}
	copies, letters := map[string]int{}, 0
	dead := c.queue(s, jobsDeadPath)
	for letter, err := range dead.Jobs(ctx, "") {
		_, undecodable := errors.AsType[*recipes.DecodeError](err)
		if letter.Error == "" || letter.Source != jobsPath || letter.Attempts < jobAttempts && !undecodable { // Q-S10
			return fmt.Errorf("dead letter %+v: %v", letter, err)
		}
		copies[string(letter.Data)]++
		letters++
	}
	for z, err := range s.Sequential(ctx, jobsDonePath) {
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		copies[z.Data]++
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for job, stored := range c.stored {
		if n := copies[strconv.Itoa(job)]; n > 1 || stored && n == 0 || c.added[job] > 1 { // Q-S11, Q-S12
			return fmt.Errorf("job %d was added %d times, and has ended %d times", job, c.added[job], n)
		}
		if c.crashes[job] > jobAttempts*(1+c.redrives[job]) { // Q-S9
			return fmt.Errorf("job %d has crashed %d workers, with %d redrives", job, c.crashes[job], c.redrives[job])
		}
	}
	c.r.t.Logf("jobs: %d, %d dead letters, %d were redriven", len(c.stored), letters, len(c.redrives))
	return nil
}
