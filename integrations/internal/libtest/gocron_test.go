// SPDX-License-Identifier: Apache-2.0

package libtest

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgocron"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/recipes"
)

const election = "/app/scheduler"

// runs records which scheduler has run a job that is due every second.
type runs struct {
	mu   sync.Mutex
	last time.Time
	by   []int
}

func (r *runs) schedule(t *testing.T, ctx context.Context, src zk.SessionSource, i int) *zkgocron.Elector {
	elector, err := zkgocron.Start(ctx, src, election)
	must(t, err)
	t.Cleanup(elector.Close)
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
	must(t, err)
	t.Cleanup(func() { must(t, scheduler.Shutdown()) })
	_, err = scheduler.NewJob(gocron.CronJob("* * * * * *", true), gocron.NewTask(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		tick := time.Now().Truncate(time.Second)
		if tick.Equal(r.last) {
			t.Errorf("scheduler %d repeats the run of %v", i, tick)
		}
		r.last, r.by = tick, append(r.by, i)
	}))
	must(t, err)
	scheduler.Start()
	return elector
}

// want lets 30 s pass. At least least runs must have happened since the last
// call, and the last of them on one scheduler, or on none if least is 0.
func (r *runs) want(t *testing.T, least, scheduler int) {
	t.Helper()
	time.Sleep(30 * time.Second)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.by) < least || slices.ContainsFunc(r.by[len(r.by)-least:], func(i int) bool { return i != scheduler }) {
		t.Fatalf("jobs ran on %v, want the last %d on %d", r.by, least, scheduler)
	}
	r.by = nil
}

func TestOneSchedulerRunsTheJobs(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		var r runs
		var electors []*zkgocron.Elector
		for i, src := range e.instances {
			electors = append(electors, r.schedule(t, ctx, src, i))
		}
		r.want(t, 29, 0)

		e.Isolate(0) // its scheduler keeps asking
		r.want(t, 10, 1)
		e.Heal()
		r.want(t, 29, 1)

		must(t, e.Crash(1))
		r.want(t, 10, 2)

		electors[2].Close() // 0 is a candidate again, on a new session
		r.want(t, 29, 0)
	})
}

// The first leader flaps, and the next one is on a slow link. No run is repeated.
func TestOneSchedulerOfAFleetRunsTheJobs(t *testing.T) {
	adaptertest.RunFleet(t, func(f *adaptertest.Fleet) {
		var r runs
		for i, instance := range f.Instances {
			r.schedule(f.T, f.Ctx, instance, i)
		}
		r.want(f.T, 29, adaptertest.Flapping)
		f.Flap()
		r.want(f.T, 29, adaptertest.Slow)
		f.Flap() // a candidate that flaps does not disturb the leader
		r.want(f.T, 60, adaptertest.Slow)
	})
}

func TestElectorsThatStartTogetherHaveOneLeaderAtOnce(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		leaders := make(chan int, 50)
		var all sync.WaitGroup
		for i := range cap(leaders) {
			all.Go(func() {
				brief, cancel := context.WithCancel(ctx)
				elector, err := zkgocron.Start(brief, e.instances[i%3], election)
				cancel()
				if err != nil {
					t.Error(err)
					return
				}
				t.Cleanup(elector.Close)
				first := elector.IsLeader(ctx)
				time.Sleep(time.Second)
				if first != elector.IsLeader(ctx) {
					t.Errorf("elector %d has changed its answer from %v", i, first)
				}
				if first == nil {
					leaders <- i
				}
			})
		}
		all.Wait()
		if len(leaders) != 1 {
			t.Errorf("%d leaders, want 1", len(leaders))
		}
	})
}

func TestElectorOutlastsRefusal(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		elector, err := zkgocron.Start(ctx, e.instances[0], election)
		must(t, err)
		defer elector.Close()
		operator := e.SessionOf(e.instances[1])
		_, err = operator.SetACL(ctx, election, []zk.ACL{{Perm: zk.PermRead | zk.PermAdmin, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		_, err = zkgocron.Start(ctx, e.instances[2], election)
		wantErr(t, "start beside a leader", err, zk.ErrNoAuth)

		e.ExpireSessions(e.instances[0])
		time.Sleep(10 * time.Second)
		wantErr(t, "refused", elector.IsLeader(ctx), zkgocron.ErrNotLeader)
		_, err = zkgocron.Start(ctx, e.instances[2], election)
		wantErr(t, "start", err, zk.ErrNoAuth)

		_, err = operator.SetACL(ctx, election, zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		time.Sleep(time.Minute)
		must(t, elector.IsLeader(ctx))
	})
}

func TestElectorThatCannotStartLeavesNothing(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		_, err := zkgocron.Start(ctx, nil, election)
		wantErr(t, "nil source", err, zk.ErrBadArguments)
		_, err = zkgocron.Start(nil, e.instances[0], election)
		wantErr(t, "nil context", err, zk.ErrBadArguments)
		_, err = zkgocron.Start(ctx, e.instances[0], "relative")
		wantErr(t, "path", err, zk.ErrBadArguments)

		e.SessionOf(e.instances[0])
		e.Isolate(0)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = zkgocron.Start(brief, e.instances[0], election)
		wantErr(t, "no quorum", err, context.DeadlineExceeded)
		e.Heal()
		time.Sleep(20 * time.Second)
		_, err = recipes.NewElection(e.instances[1], election).Leader(ctx)
		wantErr(t, "leader", err, recipes.ErrNoLeader)
	})
}

// Each instance leads for 40 s, and its successor starts 5 s before it stops.
func TestOnlyACronJobKeepsItsIntervalInARollout(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		var byCron, byDuration atomic.Int32
		start := func(i int) (stop func()) {
			elector, err := zkgocron.Start(ctx, e.instances[i%3], election)
			must(t, err)
			scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
			must(t, err)
			_, err = scheduler.NewJob(gocron.CronJob("* * * * *", false), gocron.NewTask(func() { byCron.Add(1) }))
			must(t, err)
			_, err = scheduler.NewJob(gocron.DurationJob(time.Minute), gocron.NewTask(func() { byDuration.Add(1) }))
			must(t, err)
			scheduler.Start()
			return func() {
				must(t, scheduler.Shutdown())
				elector.Close()
			}
		}
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(70 * time.Second))) // no handover falls on a tick
		stop := start(0)
		for i := 1; i <= 3; i++ {
			time.Sleep(35 * time.Second)
			next := start(i)
			time.Sleep(5 * time.Second)
			stop()
			stop = next
		}
		stop()
		if byCron.Load() != 2 || byDuration.Load() != 0 {
			t.Errorf("in 2 minutes the CronJob ran %d times and the DurationJob %d, want 2 and 0", byCron.Load(), byDuration.Load())
		}
	})
}
