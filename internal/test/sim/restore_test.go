// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A restore undoes writes, so it cannot run among the other work. Here members
// and clients only compete for locks. Backups are restored while holders are
// partitioned, while leaders and restoring members crash, and by callers that
// give up. No lock ever has two valid holders (P11, HELD-S1, HELD-S2).
func TestRestoreNeverGivesALockTwoHolders(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	t.Parallel()
	testsize.Search(t, seedsOf(*seeds, 1), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { restoreAmongHolders(t, seed) })
	})
}

// lastHolders has the latest grant of each lock.
type lastHolders struct {
	mu     sync.Mutex
	held   [2]*recipes.Held
	owner  [2]int // the number of its process
	grants int
}

func (l *lastHolders) granted(t *testing.T, owner, lock int, held *recipes.Held) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !held.Valid() {
		return
	}
	if last := l.held[lock]; last != nil && (last.Valid() || last.Token() >= held.Token()) {
		t.Errorf("lock %d is granted with token %v after %v, which is valid: %t; want a greater token, and the earlier grant invalid",
			lock, held.Token(), last.Token(), last.Valid())
	}
	l.held[lock], l.owner[lock] = held, owner
	l.grants++
}

func (l *lastHolders) ownerOf(lock int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.owner[lock]
}

// compete takes locks on sessions with different timeouts, until ctx is
// canceled.
func (l *lastHolders) compete(ctx context.Context, t *testing.T, i int, p func() process, random *rand.Rand) {
	for sleep(ctx, millis(1+random.IntN(300))) {
		s, err := p().NewSession(ctx, zk.SessionConfig{Timeout: millis(2000 + random.IntN(6000))})
		if err != nil {
			continue
		}
		lock := random.IntN(len(l.held))
		if held, err := recipes.NewLock(s, fmt.Sprint("/lock/", lock)).Acquire(ctx); err == nil {
			l.granted(t, i, lock, held)
			work, stop := held.Context(ctx)
			sleep(work, millis(random.IntN(8000)))
			stop()
		}
		s.Close()
	}
}

func restoreAmongHolders(t *testing.T, seed uint64) {
	const members, clients, rounds = 5, 2, 6
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := zktest.Open(ctx, members, zktest.Config{Seed: seed})
	must(err)
	defer c.Close()
	c.Network().Latency(0, millis(5))

	var holders lastHolders
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	for i := range members + clients {
		p := func() process { return c.Member(i) }
		if i >= members {
			remote, err := c.Client(ctx, remoteName(i-members))
			must(err)
			p = func() process { return remote }
		}
		work.Go(func() { holders.compete(ctx, t, i, p, rand.New(rand.NewPCG(seed, uint64(i)))) })
	}

	random, restored := rand.New(rand.NewPCG(seed, 100)), 0
	for round := range rounds {
		sleep(ctx, millis(2000+random.IntN(3000)))
		cut := holders.ownerOf(random.IntN(2))
		m := (cut + 1 + random.IntN(members-1)) % members
		var saved bytes.Buffer
		_, err := c.Member(m).Backup(ctx, &saved)
		must(err)
		crashes, patience := -1, time.Minute
		switch round % 4 {
		case 1:
			crashes, err = c.Leader(ctx)
			must(err)
		case 2:
			crashes = m
		case 3:
			patience = millis(random.IntN(40))
		}
		if cut < members {
			c.Isolate(cut)
		} else {
			c.ClientNetwork().Isolate(remoteName(cut - members))
		}
		done := make(chan error)
		go func() {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			done <- c.Member(m).Restore(ctx, &saved)
		}()
		if crashes >= 0 {
			sleep(ctx, millis(random.IntN(1<<random.IntN(12))))
			must(c.Crash(crashes))
			must(c.Restart(ctx, crashes))
		}
		if <-done == nil {
			restored++
		}
		sleep(ctx, millis(random.IntN(4000)))
		c.Heal()
		c.ClientNetwork().Heal()
	}
	for i := range members { // every member is ready again
		_, err := c.Member(i).Session(ctx)
		must(err)
	}
	cancel()
	work.Wait()
	if restored == 0 || holders.grants < rounds {
		t.Errorf("%d restores and %d grants show nothing", restored, holders.grants)
	}
}
