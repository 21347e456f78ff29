// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// grayRun is an ensemble whose members each hold a lock and write, while some of
// them are slow.
type grayRun struct {
	*zktest.Cluster
	t   *testing.T
	ctx context.Context

	leader, follower, other int // as they were before the fault
	locks                   []*recipes.Held
	term                    uint64

	mu     sync.Mutex // guards the fields below
	log    strings.Builder
	writes []grayWrite
}

type grayWrite struct {
	member       int
	began, ended time.Time
}

func (g *grayRun) Write(p []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Write(p)
}

func (g *grayRun) logged() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.String()
}

// grayShape is how a grayRun begins.
type grayShape struct {
	voters, observers int           // three voters by default
	every             time.Duration // between the writes of a member; 200 ms by default
	configure         func(i int, cfg *zk.Config)
}

func runGray(t *testing.T, shape grayShape, play func(g *grayRun)) {
	g := &grayRun{}
	logger := slog.New(slog.NewTextHandler(g, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg := zktest.Config{Base: zk.Config{Logger: logger}, Configure: shape.configure}
	zktest.Run(t, max(shape.voters, 3), cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer cancel()
		g.Cluster, g.t, g.ctx = c, t, ctx
		c.Network().Latency(200*time.Microsecond, 600*time.Microsecond)
		voters := c.Len()
		for range shape.observers {
			_, err := c.Add(ctx, false)
			g.must(err)
		}
		for i := range c.Len() {
			held, err := recipes.NewLock(c.Member(i), fmt.Sprint("/lock", i)).Acquire(ctx)
			g.must(err)
			g.locks = append(g.locks, held)
			writers.Go(func() { g.keepWriting(i, max(shape.every, 200*time.Millisecond)) })
		}
		sleep(ctx, 2*time.Second)
		g.leader = g.leads()
		g.follower, g.other = (g.leader+1)%voters, (g.leader+2)%voters
		g.term = c.Member(g.leader).RoleInfo().Term
		play(g)
		if t.Failed() {
			t.Logf("the members' warnings:\n%s", g.logged())
		}
	})
}

func (g *grayRun) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *grayRun) leads() int {
	g.t.Helper()
	l, err := g.Leader(g.ctx)
	g.must(err)
	return l
}

func (g *grayRun) keepWriting(i int, every time.Duration) {
	for sleep(g.ctx, every) {
		began := time.Now()
		s, err := g.Member(i).Session(g.ctx)
		if err == nil {
			_, err = s.Set(g.ctx, "/", nil, -1)
		}
		if err == nil {
			g.mu.Lock()
			g.writes = append(g.writes, grayWrite{i, began, time.Now()})
			g.mu.Unlock()
		}
	}
}

// watch lets time pass. It returns the median write of some members, and the
// longest time in which none of them had a write acknowledged.
func (g *grayRun) watch(length time.Duration, members ...int) (median, gap time.Duration) {
	last := time.Now()
	sleep(g.ctx, length)
	g.mu.Lock()
	defer g.mu.Unlock()
	times := []time.Duration{}
	for _, w := range g.writes {
		if slices.Contains(members, w.member) && w.ended.After(last) {
			gap = max(gap, w.ended.Sub(last))
			last = w.ended
			times = append(times, w.ended.Sub(w.began))
		}
	}
	if len(times) > 0 {
		slices.Sort(times)
		median = times[len(times)/2]
	}
	return median, max(gap, time.Since(last))
}

// wantWrites fails unless one of the members writes at least every limit.
func (g *grayRun) wantWrites(limit time.Duration, members ...int) {
	g.t.Helper()
	if _, gap := g.watch(limit+5*time.Second, members...); gap > limit {
		g.t.Errorf("members %v had no write for %v, want at most %v", members, gap, limit)
	}
}

func (g *grayRun) wantLocks(members ...int) {
	g.t.Helper()
	for _, i := range members {
		if !g.locks[i].Valid() {
			g.t.Errorf("%s has lost its lock, and should have kept it", zktest.Name(i))
		}
	}
}

// wantNamed fails unless member at, and a log, say that a part of member i is slow.
func (g *grayRun) wantNamed(at, i int, part string) {
	g.t.Helper()
	id, got := zktest.Name(i), g.Member(at).SlowMembers()
	if !slices.ContainsFunc(got, func(s zk.SlowMember) bool { return s.ID == id && s.Part == part }) {
		g.t.Errorf("%s knows of %v, want the %s of %s", zktest.Name(at), got, part, id)
	}
	for line := range strings.Lines(g.logged()) {
		if strings.Contains(line, id) && strings.Contains(line, part) {
			return
		}
	}
	g.t.Errorf("no warning names the %s of %s", part, id)
}

// terms returns how many have begun since the fault, as member i knows.
func (g *grayRun) terms(i int) uint64 { return g.Member(i).RoleInfo().Term - g.term }

func (g *grayRun) all() (members []int) {
	for i := range g.Len() {
		members = append(members, i)
	}
	return members
}

func (g *grayRun) except(some ...int) []int {
	return slices.DeleteFunc(g.all(), func(i int) bool { return slices.Contains(some, i) })
}

func (g *grayRun) slowDisks(each time.Duration) {
	for i := range g.Len() {
		g.SlowDisk(i, each)
	}
}

func (g *grayRun) stallDisks(length time.Duration) {
	for i := range g.Len() {
		g.StallDisk(i, length)
	}
}

// links calls fn for each link of member i.
func (g *grayRun) links(i int, fn func(a, b string)) {
	for _, j := range g.except(i) {
		fn(zktest.Name(i), zktest.Name(j))
	}
}

// flap calls fault and end in turn, until the run or stop ends it.
func (g *grayRun) flap(on, off time.Duration, fault, end func()) (stop func()) {
	ctx, cancel := context.WithCancel(g.ctx)
	var flapping sync.WaitGroup
	flapping.Go(func() {
		for ctx.Err() == nil {
			fault()
			sleep(ctx, on)
			end()
			sleep(ctx, off)
		}
	})
	return func() {
		cancel()
		flapping.Wait()
	}
}
