// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/recipetest"
	"github.com/zk/zk/zktest"
)

// short has a lease of 2 s and a timeout of 4 s, which leaves time to be
// suspended without expiring.
var short = zktest.Config{Base: zk.Config{SessionTimeout: 4 * time.Second, MinTimeout: 3 * time.Second, LeaseMargin: 2 * time.Second}}

// attempt is the result of Acquire.
type attempt struct {
	h   *recipes.Held
	err error
	at  time.Time
}

func start(ctx context.Context, acquire func(context.Context) (*recipes.Held, error)) <-chan attempt {
	done := make(chan attempt, 1)
	go func() {
		h, err := acquire(ctx)
		done <- attempt{h, err, time.Now()}
	}()
	return done
}

// queue starts an Acquire and returns once its znode is in the wait queue.
func queue(t *testing.T, ctx context.Context, l *recipes.Lock) <-chan attempt {
	t.Helper()
	n := len(listContenders(t, ctx, l))
	done := start(ctx, l.Acquire)
	eventually(t, "nobody has joined the wait queue", func() bool { return len(localContenders(t, ctx, l)) > n })
	synctest.Wait()
	return done
}

// listContenders lists the contenders, after a Sync if there is a quorum.
func listContenders(t *testing.T, ctx context.Context, l *recipes.Lock) []recipes.Contender {
	t.Helper()
	s, err := l.Session.Session(ctx)
	must(t, err)
	some, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := s.Sync(some); err != nil && some.Err() == nil {
		t.Fatal(err)
	}
	return localContenders(t, ctx, l)
}

// localContenders lists the contenders that the lock's member knows.
func localContenders(t *testing.T, ctx context.Context, l *recipes.Lock) []recipes.Contender {
	t.Helper()
	list, err := l.Contenders(ctx)
	must(t, err)
	return list
}

func acquire(t *testing.T, ctx context.Context, l *recipes.Lock) *recipes.Held {
	t.Helper()
	h, err := l.Acquire(ctx)
	must(t, err)
	return h
}

// granted waits for an Acquire that must succeed.
func granted(t *testing.T, done <-chan attempt) *recipes.Held {
	t.Helper()
	a := soon(t, "not granted", done)
	must(t, a.err)
	if !a.h.Valid() {
		t.Fatalf("granted, but %v, want a valid grant", a.h.Err())
	}
	return a.h
}

// waiting fails if the Acquire has ended.
func waiting(t *testing.T, done <-chan attempt) {
	t.Helper()
	synctest.Wait()
	select {
	case a := <-done:
		t.Fatalf("it ended with %v, want it to wait", a.err)
	default:
	}
}

func isLost(t *testing.T, h *recipes.Held, cause error) {
	t.Helper()
	synctest.Wait()
	select {
	case <-h.Lost():
	default:
		t.Fatal("the grant is not lost")
	}
	if h.Valid() {
		t.Fatal("a lost grant is valid, want it invalid")
	}
	wants(t, h.Err(), recipes.ErrLost, cause)
}

func isHeld(t *testing.T, h *recipes.Held) {
	t.Helper()
	select {
	case <-h.Lost():
		t.Fatalf("lost: %v, want it held", h.Err())
	default:
	}
	must(t, h.Err())
}

// scene has a session and a Lock on each of three members. The first member
// does not lead.
type scene struct {
	c     *zktest.Cluster
	at    [3]int           // the members
	locks [3]*recipes.Lock // each on a session of its own
	s     [3]*zk.Session
}

// suspend cuts member i off until its session is suspended.
func (sc *scene) suspend(t *testing.T, i int) {
	t.Helper()
	isolateMember(sc.c, sc.at[i])
	eventually(t, "not suspended", func() bool { return sc.s[i].State() == zk.StateSuspended })
}

func (sc *scene) active(t *testing.T, i int) {
	t.Helper()
	eventually(t, "not active", func() bool { return sc.s[i].State() == zk.StateActive })
}

func newScene(t *testing.T, ctx context.Context, c *zktest.Cluster) *scene {
	t.Helper()
	sc := &scene{c: c}
	sc.at, sc.s = recipetest.SceneSessions(t, ctx, c)
	for i, s := range sc.s {
		sc.locks[i] = recipes.NewLock(s, "/app/lock")
	}
	return sc
}

// onScene runs fn on a scene. Faults hit the first session, and the other two
// have long timeouts.
func onScene(t *testing.T, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, sc *scene)) {
	t.Helper()
	bubble(t, 3, cfg, withScene(fn))
}

// onOneMember is onScene for tests that mostly let time pass. An idle minute of
// three members costs twenty times the CPU time.
func onOneMember(t *testing.T, fn func(t *testing.T, ctx context.Context, sc *scene)) {
	t.Helper()
	bubble(t, 1, zktest.Config{}, withScene(fn))
}

// withScene turns fn into the function of a bubble, which checks for residue at
// its end.
func withScene(fn func(t *testing.T, ctx context.Context, sc *scene)) func(*testing.T, context.Context, *zktest.Cluster) {
	return func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sc := newScene(t, ctx, c)
		fn(t, ctx, sc)
		healCluster(c)
		residue(t, ctx, c, "/app/lock")
	}
}
