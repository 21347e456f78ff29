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
	tenantsName     = "tenants"
	tenantsPath     = "/tenants/jobs"
	tenantsDonePath = "/tenants-done"
	tenantsCount    = 4 // the last one's jobs may be canceled
	tenantsLimit    = 2
)

// tenantsCheck follows the jobs of tenants that have a limit, and are held,
// paused and canceled now and then (Q-S42 to Q-S44). Members that chose different
// jobs would have different digests.
type tenantsCheck struct {
	r *run

	pausing sync.Mutex
	unsure  bool // a resume may still take effect, at any time

	mu      sync.Mutex
	limited bool
	stored  []bool       // by job: Enqueue has succeeded
	pauses  [][2]zk.Zxid // tenant 0 was paused after the first, up to the second
	claims  []zk.Token   // of tenant 0
	wrong   error
}

func (r *run) tenantsPart() part {
	c := &tenantsCheck{r: r}
	return part{tenantsName, 3, c.client, c.finish}
}

func tenantOf(job int) string { return strconv.Itoa(job % tenantsCount) }

func (c *tenantsCheck) note(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *tenantsCheck) client(_ int, random *rand.Rand) {
	for c.r.idle(random, 1000) {
		s, err := c.r.source(random)
		if err != nil {
			continue
		}
		c.r.did(tenantsName)
		ctx, cancel := context.WithTimeout(c.r.ctx, millis(1+random.IntN(2500)))
		switch q := recipes.NewQueue[int](s, tenantsPath); random.IntN(9) {
		case 0, 1, 2:
			c.enqueue(ctx, q, random)
		case 3, 4, 5:
			c.work(ctx, q, 4*random.IntN(2))
		case 6:
			q.Tenant(tenantOf(random.IntN(tenantsCount))).Hold(ctx, millis(random.IntN(1000)))
		case 7:
			q.Tenant(tenantOf(tenantsCount - 1)).Cancel(ctx)
		case 8:
			c.pause(ctx, s, q.Tenant(tenantOf(0)))
		}
		cancel()
	}
}

func (c *tenantsCheck) enqueue(ctx context.Context, q *recipes.Queue[int], random *rand.Rand) {
	var limited bool
	if c.note(func() { limited = c.limited }); !limited && q.SetTenantLimit(ctx, tenantsLimit) != nil {
		return
	}
	for range 8 {
		var job int
		c.note(func() { c.limited, job, c.stored = true, len(c.stored), append(c.stored, false) })
		_, err := q.Enqueue(ctx, job, recipes.EnqueueOptions{
			Tenant: tenantOf(job), Priority: random.IntN(2), Delay: millis(100 * random.IntN(3)),
		})
		c.note(func() { c.stored[job] = err == nil })
	}
}

// work fails some jobs once, and records the others as it acknowledges them.
func (c *tenantsCheck) work(ctx context.Context, q *recipes.Queue[int], prefetch int) {
	retry := recipes.Retry[int]{After: 50 * time.Millisecond, Prefetch: prefetch}
	q.Work(ctx, 4, retry, func(ctx context.Context, m *recipes.Message[int]) error {
		claims, _, _ := m.Session().Children(ctx, tenantsPath+"/taken")
		c.note(func() {
			if m.Tenant() == tenantOf(0) {
				c.claims = append(c.claims, m.Token())
			}
			if m.Tenant() != tenantOf(m.Value) || strings.Count(strings.Join(claims, " "), ";"+m.Tenant()+",") > tenantsLimit {
				c.wrong = fmt.Errorf("job %d has the tenant %q, and the claims are %q", m.Value, m.Tenant(), claims)
			}
		})
		if !sleep(ctx, 20*time.Millisecond) || m.Value%5 == 0 && m.Deliveries() == 1 {
			return errors.New("not this time")
		}
		return m.AckWith(ctx, zk.OpCreate(tenantsDonePath+"/job-", fmt.Append(nil, m.Value), zk.Sequential|zk.Parents))
	})
}

func (c *tenantsCheck) pause(ctx context.Context, s *zk.Session, tenant recipes.Tenant[int]) {
	if !c.pausing.TryLock() {
		return
	}
	defer c.pausing.Unlock()
	if tenant.SetPaused(ctx, true) == nil && !c.unsure {
		from := s.LastZxid()
		sleep(ctx, 300*time.Millisecond)
		c.note(func() { c.pauses = append(c.pauses, [2]zk.Zxid{from, s.LastZxid()}) })
	}
	c.unsure = zk.MaybeApplied(tenant.SetPaused(c.r.ctx, false)) || c.unsure
}

// finish works until the queue is empty, and then checks what was done.
func (c *tenantsCheck) finish(ctx context.Context, s *zk.Session) error {
	q := recipes.NewQueue[int](s, tenantsPath)
	for left := 1; left > 0; {
		err := q.Tenant(tenantOf(0)).SetPaused(ctx, false)
		some, cancel := context.WithTimeout(ctx, time.Second)
		c.work(some, q, 0)
		cancel()
		left, _ = q.Len(ctx)
		if err != nil || ctx.Err() != nil {
			return fmt.Errorf("the queue does not become empty: %w; it has:%s", errors.Join(err, ctx.Err()), znodesBelow(s, tenantsPath))
		}
	}
	runs := map[int]int{}
	for z, err := range s.Sequential(ctx, tenantsDonePath) {
		if errors.Is(err, zk.ErrNoNode) {
			break
		} else if err != nil {
			return err
		}
		job, _ := strconv.Atoi(z.Data)
		runs[job]++
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.r.t.Logf("tenants: %d jobs, %d done, %d pauses", len(c.stored), len(runs), len(c.pauses))
	for job, stored := range c.stored {
		if runs[job] > 1 || runs[job] == 0 && stored && job%tenantsCount != tenantsCount-1 {
			return fmt.Errorf("job %d was acknowledged %d times", job, runs[job])
		}
	}
	for _, pause := range c.pauses {
		for _, claim := range c.claims {
			if z := zk.Zxid(claim); z > pause[0] && z <= pause[1] {
				return fmt.Errorf("a claim at %v, during its tenant's pause %v", z, pause)
			}
		}
	}
	return c.wrong
}
