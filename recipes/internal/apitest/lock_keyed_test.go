// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// onKeyedLocks runs fn with the locks of two instances, on members 0 and 1.
func onKeyedLocks(t *testing.T, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, a, b *recipes.KeyedLock)) {
	bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		fn(t, ctx, c, recipes.NewKeyedLock(source(ctx, c.Member(0)), "/locks"), recipes.NewKeyedLock(source(ctx, c.Member(1)), "/locks"))
	})
}

func wantTryLock(t *testing.T, ctx context.Context, k *recipes.KeyedLock, key string, want bool) {
	t.Helper()
	if got, err := k.TryLock(ctx, key); got != want || err != nil {
		t.Fatalf("TryLock(%q) = %t, %v, want %t", key, got, err, want)
	}
}

func TestKeyedLockHasALockForAnyKey(t *testing.T) {
	keys := []string{"", ".", "..", "a", "A", "a/b", "a%2Fb", "a.lock", "a.lock-grace", "a-grace", "😀", "\x00\xff"}
	onKeyedLocks(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, a, b *recipes.KeyedLock) {
		for _, key := range keys {
			wantTryLock(t, ctx, a, key, true)
			wantTryLock(t, ctx, a, key, false)
			wantTryLock(t, ctx, b, key, false)
		}
		_, err := recipes.NewLock(b.Session, "/locks/a%2Fb.lock").TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		for _, key := range keys {
			must(t, a.Unlock(key))
			must(t, b.Lock(ctx, key))
			must(t, b.Unlock(key))
		}
		residue(t, ctx, c, "/")
	})
}

func TestKeyedLockThatIsNotAcquiredLeavesNothing(t *testing.T) {
	onKeyedLocks(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, a, b *recipes.KeyedLock) {
		must(t, a.Lock(ctx, "key"))
		for _, k := range []*recipes.KeyedLock{a, b} { // waits here, and in the tree
			brief, cancel := context.WithTimeout(ctx, 5*time.Second)
			wants(t, k.Lock(brief, "key"), context.DeadlineExceeded)
			cancel()
		}
		wants(t, b.Unlock("key"), recipes.ErrReleased)
		_, err := b.Relock(ctx, "key")
		wants(t, err, recipes.ErrReleased)
		if _, locked := b.Held("key"); locked {
			t.Error("a caller that has given up has the key")
		}
		must(t, a.Unlock("key"))
		wants(t, a.Unlock("key"), recipes.ErrReleased)
		residue(t, ctx, c, "/")
		if n := keysOf(a) + keysOf(b); n != 0 {
			t.Errorf("%d keys are remembered, want none", n)
		}

		wants(t, a.Lock(nil, "key"), zk.ErrBadArguments)
		wants(t, a.Lock(ctx, strings.Repeat("k", 1<<14)), zk.ErrBadArguments)
		wants(t, new(recipes.KeyedLock).Lock(ctx, "key"), zk.ErrBadArguments)
		wants(t, recipes.NewKeyedLock(nil, "/locks").Lock(ctx, "key"), zk.ErrBadArguments)
		wants(t, recipes.NewKeyedLock(a.Session, "").Lock(ctx, "key"), zk.ErrBadArguments)
	})
}

// KEYED-S2
func TestLostKeyStaysLockedUntilUnlock(t *testing.T) {
	onKeyedLocks(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, a, b *recipes.KeyedLock) {
		must(t, a.Lock(ctx, "key"))
		next := started(1, func(int) error { return a.Lock(ctx, "key") })
		expire(t, ctx, c, 0)
		still(t, "a second caller has the key before the first has unlocked it", next)
		held, _ := a.Held("key")
		_, err := held.Fenced().Create(ctx, "/late", nil, zk.Persistent)
		wants(t, err, recipes.ErrLost)
		wantTryLock(t, ctx, b, "key", true)

		must(t, a.Unlock("key"))
		still(t, "two instances have the key", next)
		expire(t, ctx, c, 0) // the waiter goes on
		must(t, b.Unlock("key"))
		all(t, "the second caller", 1, next)
		wantTryLock(t, ctx, b, "key", false)
	})
}

func TestRelockRegainsLostLock(t *testing.T) {
	onKeyedLocks(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, a, b *recipes.KeyedLock) {
		relock := func(want bool) func(int) error {
			return func(int) error {
				wasLost, err := a.Relock(ctx, "key")
				if wasLost != want {
					t.Errorf("Relock reports a loss: %t, want %t", wasLost, want)
				}
				return err
			}
		}
		loseToB := func() {
			expire(t, ctx, c, 0)
			must(t, b.Lock(ctx, "key"))
		}
		must(t, a.Lock(ctx, "key"))
		must(t, relock(false)(0))

		loseToB()
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := a.Relock(brief, "key")
		wants(t, err, context.DeadlineExceeded)
		relocked := started(3, relock(true))
		still(t, "two instances have the key", relocked)
		must(t, b.Unlock("key"))
		all(t, "relock", 3, relocked)
		held, _ := a.Held("key")
		isHeld(t, held)
		wantTryLock(t, ctx, b, "key", false)

		loseToB()
		relocked = started(2, relock(true))
		must(t, a.Unlock("key"))
		must(t, b.Unlock("key"))
		for range 2 {
			wants(t, soon(t, "Relock outlasts Unlock", relocked), recipes.ErrReleased)
		}
		residue(t, ctx, c, "/")
	})
}

// Each of 50 clients has two callers, which increment a number without a version.
// One client is on a slow link, and another keeps losing its session (KEYED-S1).
func TestKeyedLockInAFleet(t *testing.T) {
	const instances, callers = 50, 2
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var locks []*recipes.KeyedLock
		for i := range instances {
			r, err := c.Client(ctx, fmt.Sprint("client", i))
			must(t, err)
			locks = append(locks, recipes.NewKeyedLock(r, "/locks"))
		}
		c.ClientNetwork().Slow("client0", zktest.Name(0), 300*time.Millisecond)
		c.ClientNetwork().Narrow("client0", zktest.Name(0), 16<<10)
		total := recipes.NewTree(c.Member(0), "/")
		must(t, total.Put(ctx, "/total", nil))
		var flaps atomic.Int32
		increment := func(i int) error {
			held, _ := locks[i].Held("key")
			data, _, err := held.Session().Get(ctx, "/total")
			if i == 1 && flaps.Add(1) <= 3 {
				c.ClientNetwork().Hold("client1")
				time.Sleep(2 * held.Session().Timeout())
				c.ClientNetwork().Release("client1")
			}
			if err == nil {
				_, err = held.Fenced().Set(ctx, "/total", append(data, '+'), zk.AnyVersion)
			}
			return err
		}
		all(t, "increment", instances*callers, started(instances*callers, func(n int) error {
			i := n % instances
			if err := locks[i].Lock(ctx, "key"); err != nil {
				return err
			}
			err := increment(i)
			for i == 1 && errors.Is(err, recipes.ErrLost) {
				if _, err = locks[i].Relock(ctx, "key"); err == nil {
					err = increment(i)
				}
			}
			return errors.Join(err, locks[i].Unlock("key"))
		}))
		if data, _, err := total.Get(ctx, "/total"); len(data) != instances*callers || flaps.Load() != 3+callers {
			t.Errorf("the total is %d after %d attempts of the client that flaps, %v, want %d after %d", len(data), flaps.Load(), err, instances*callers, 3+callers)
		}
	})
}

// keysOf returns how many keys k remembers. No call of k may be in progress.
func keysOf(k *recipes.KeyedLock) int { return reflect.ValueOf(k).Elem().FieldByName("keys").Len() }
