// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
)

// freshCheck knows when writes were acknowledged.
type freshCheck struct {
	mu     sync.Mutex
	writes []acknowledgement
}

type acknowledgement struct {
	zxid zk.Zxid
	at   time.Time
}

func (c *freshCheck) wrote(zxid zk.Zxid, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes = append(c.writes, acknowledgement{zxid, at})
}

// saw fails if a read lacks a write that was acknowledged more than bound
// before the read began.
func (c *freshCheck) saw(zxid zk.Zxid, began time.Time, bound time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.writes {
		if age := began.Sub(w.at); age > bound && w.zxid > zxid {
			return fmt.Errorf("a read with a bound of %v is at %v, and %v was acknowledged %v before", bound, zxid, w.zxid, age)
		}
	}
	return nil
}

// freshPart has one client write a znode. The others read it with Fresh, and
// through feeds that say whether they are stale (P8, WT-52).
func (r *run) freshPart() part {
	const path, feedBound = "/register", 3 * time.Second
	c := new(freshCheck)
	use := func(ctx context.Context, s *zk.Session, client int, random *rand.Rand) error {
		began := time.Now()
		switch {
		case client == 0:
			if st, err := s.Set(ctx, path, nil, zk.AnyVersion); err == nil {
				c.wrote(st.Mzxid, time.Now())
			}
		case random.IntN(4) == 0:
			if f, err := s.Feed(ctx, path, zk.FeedOptions{Progress: true}); err == nil {
				defer f.Close()
				if u, ok := <-f.Updates(); ok && !u.Stale {
					return c.saw(u.Zxid, began, feedBound)
				}
			}
		default:
			bound := millis(random.IntN(4000) >> random.IntN(10))
			if _, st, err := s.Get(ctx, path, zk.Fresh(bound)); err == nil {
				return c.saw(st.Mzxid, began, bound)
			}
		}
		return nil
	}
	return part{"Fresh", 3, func(client int, random *rand.Rand) {
		for r.idle(random, 200) {
			s, err := r.source(random)
			if err != nil {
				continue
			}
			r.did("Fresh")
			ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
			if err := use(ctx, s, client, random); err != nil {
				r.t.Error(err)
			}
			cancel()
		}
	}, nil}
}

func TestFreshChecker(t *testing.T) {
	c, now := new(freshCheck), time.Now()
	c.wrote(5, now.Add(-time.Second))
	if c.saw(5, now, 0) != nil || c.saw(4, now, time.Second) != nil {
		t.Error("a read within its bound is rejected")
	}
	if c.saw(4, now, time.Second-1) == nil {
		t.Error("a stale read is accepted")
	}
}
