// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

// A passingLimit is reached by its function, which returns how to make room again.
type passingLimit struct {
	name    string
	session zk.SessionConfig
	reach   func(t *testing.T, ctx context.Context, s *zk.Session) (lift func())
}

var passingLimits = []passingLimit{
	{"full tree", zk.SessionConfig{}, fillTreeAndMargin},
	{"quota", zk.SessionConfig{}, func(t *testing.T, ctx context.Context, s *zk.Session) func() {
		return hardQuota(t, ctx, s, "/app", "countHardLimit=1")
	}},
	{"ephemerals", zk.SessionConfig{MaxEphemerals: 8}, func(t *testing.T, ctx context.Context, s *zk.Session) func() {
		createUntil(t, ctx, s, zk.ErrLimitReached, 0, zk.Ephemeral)
		return func() { must(t, s.DeleteTree(ctx, "/fill")) }
	}},
	{"watches", fewWatches, useUpWatches},
}

var fewWatches = zk.SessionConfig{MaxWatches: 16}

// withLimits configures a small tree and hard quotas.
func withLimits(log *logged) zktest.Config {
	cfg := logTo(log)
	cfg.Base.MaxDataBytes, cfg.Base.EnforceQuota = 128<<10, true
	return cfg
}

func createUntil(t *testing.T, ctx context.Context, s *zk.Session, refusal error, size int, mode zk.CreateMode) {
	t.Helper()
	var err error
	for err == nil {
		_, err = s.Create(ctx, "/fill/z-", make([]byte, size), mode|zk.Sequential|zk.Parents)
	}
	wants(t, err, refusal)
}

// fillTree leaves no byte for a lasting write.
func fillTree(t *testing.T, ctx context.Context, s *zk.Session) (lift func()) {
	t.Helper()
	last, err := s.Create(ctx, "/fill/last", nil, zk.Parents)
	must(t, err)
	for size, step := 0, 1<<17; step > 0; step /= 2 {
		if _, err := s.Set(ctx, last.Path, make([]byte, size+step), zk.AnyVersion); err == nil {
			size += step
		} else {
			wants(t, err, zk.ErrNoSpace)
		}
	}
	return func() { must(t, s.DeleteTree(ctx, "/fill")) }
}

// fillTreeAndMargin also uses up what a full tree allows for ephemerals.
func fillTreeAndMargin(t *testing.T, ctx context.Context, s *zk.Session) (lift func()) {
	t.Helper()
	var ops []zk.Op
	for i := range 1000 {
		ops = append(ops, zk.OpCreate(fmt.Sprint("/fill/", i), nil, zk.Ephemeral|zk.Parents))
	}
	_, err := s.Txn(ctx, ops...)
	must(t, err)
	lift = fillTree(t, ctx, s)
	createUntil(t, ctx, s, zk.ErrNoSpace, 800, zk.Ephemeral)
	createUntil(t, ctx, s, zk.ErrNoSpace, 0, zk.Ephemeral)
	return lift
}

func useUpWatches(t *testing.T, ctx context.Context, s *zk.Session) (lift func()) {
	t.Helper()
	watching, lift := context.WithCancel(ctx)
	var err error
	for i := 0; err == nil; i++ {
		_, _, _, err = s.ExistsW(watching, fmt.Sprint("/watched-", i))
	}
	wants(t, err, zk.ErrLimitReached)
	return lift
}

// A loopRun runs until ctx is done, and calls worked when it has done its work.
type loopRun func(ctx context.Context, worked func()) error

func ranging[T any](seq func(context.Context) iter.Seq2[T, error]) loopRun {
	return func(ctx context.Context, worked func()) error {
		for _, err := range seq(ctx) {
			if err != nil {
				return err
			}
			worked()
		}
		return nil
	}
}

func workLoop(layout recipes.Layout) func(*testing.T, context.Context, *zk.Session) loopRun {
	return func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		q := &textQueue{Session: s, Path: "/app/jobs", Layout: layout}
		must(t, q.Put(ctx, "x"))
		return func(ctx context.Context, worked func()) error {
			return q.Work(ctx, 2, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
				worked()
				return nil
			})
		}
	}
}

// loops lists the calls that run until their context ends. prepare runs before the
// limit is reached.
var loops = []struct {
	name    string
	writes  bool // otherwise only the limit of watches concerns it
	prepare func(t *testing.T, ctx context.Context, s *zk.Session) loopRun
}{
	{"Queue.Work", true, workLoop(recipes.Kazoo)},
	{"Queue.Work in layout Curator", true, workLoop(recipes.Curator)},
	{"ShardedQueue.Work", true, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		q := &recipes.ShardedQueue[string]{Session: s, Path: "/app/jobs"}
		must(t, q.Put(ctx, "x"))
		return func(ctx context.Context, worked func()) error {
			return q.Work(ctx, 2, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
				worked()
				return nil
			})
		}
	}},
	{"Pool.Work", true, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		pool, kind := jobs.NewPool(s, "/app/pool"), jobs.Kind[string]{Name: "mail", Times: 2}
		_, err := kind.Enqueue(ctx, pool, "x", recipes.EnqueueOptions{ID: "a"})
		must(t, err)
		return func(ctx context.Context, worked func()) error {
			kind.Handle(pool, func(context.Context, *jobs.Job[string]) error {
				worked()
				return nil
			})
			return pool.Work(ctx, 2)
		}
	}},
	{"Queue.Messages", true, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		q := recipes.NewQueue[string](s, "/app/jobs")
		must(t, q.Put(ctx, "x"))
		return ranging(q.Messages)
	}},
	{"Cron.Run", true, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return func(ctx context.Context, worked func()) error {
			return recipes.NewCron(s, "/app/cron", recipes.Every(time.Second)).Run(ctx, func(context.Context, *recipes.Tick) error {
				worked()
				return nil
			})
		}
	}},
	{"Election.Run", true, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return func(ctx context.Context, worked func()) error {
			return recipes.NewElection(s, "/app/leader").Run(ctx, nil, func(ctx context.Context, _ *recipes.Leadership) error {
				worked()
				<-ctx.Done()
				return nil
			})
		}
	}},
	{"Partitioner.Run", true, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return func(ctx context.Context, worked func()) error {
			return recipes.NewPartitioner(s, "/app/shards", "a", []string{"x"}).Run(ctx, func(context.Context, string, *recipes.Held) error {
				worked()
				return nil
			})
		}
	}},
	{"Partitioner.Run with a new shard", true, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		p := recipes.NewPartitioner(s, "/app/shards", "a", []string{"x"})
		running, stop := context.WithCancel(ctx)
		owned := make(chan string, 2)
		ended := started(1, func(int) error {
			return p.Run(running, func(_ context.Context, item string, _ *recipes.Held) error {
				owned <- item
				return nil
			})
		})
		soon(t, "it gets no shard", owned)
		return func(ctx context.Context, worked func()) error {
			context.AfterFunc(ctx, stop)
			must(t, p.SetItems([]string{"x", "y"}))
			for {
				select {
				case <-owned:
					worked()
				case err := <-ended:
					return err
				}
			}
		}
	}},
	{"TwoPhase.Proposals", true, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		commit := recipes.NewTwoPhase(s, "/app/commit")
		_, err := commit.Propose(ctx, "order", nil, "a")
		must(t, err)
		return ranging(func(ctx context.Context) iter.Seq2[*recipes.Proposal, error] { return commit.Proposals(ctx, "a") })
	}},
	{"Election.Observe", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(recipes.NewElection(s, "/app/leader").Observe)
	}},
	{"Value.Watch", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(recipes.NewValue[int](s, "/app/value").Watch)
	}},
	{"Value.Live", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return func(ctx context.Context, worked func()) error {
			live, err := recipes.NewValue[int](s, "/app/value").Live(ctx)
			if err != nil {
				return err
			}
			changed := live.Changed()
			worked()
			<-changed
			return live.Err()
		}
	}},
	{"Counter.Watch", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(recipes.NewCounter(s, "/app/counter").Watch)
	}},
	{"Tree.Watch", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(func(ctx context.Context) iter.Seq2[zk.Znode, error] {
			return recipes.NewTree(s, "/").Watch(ctx, "/app")
		})
	}},
	{"Group.Watch", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(recipes.NewGroup(s, "/app/group").Watch)
	}},
	{"Group.Changes", false, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		_, err := s.Create(ctx, "/app/group/a", nil, zk.Ephemeral|zk.Parents)
		must(t, err)
		return ranging(recipes.NewGroup(s, "/app/group").Changes)
	}},
	{"Registry.Watch", false, func(_ *testing.T, _ context.Context, s *zk.Session) loopRun {
		return ranging(func(ctx context.Context) iter.Seq2[[]recipes.Instance[int], error] {
			return recipes.NewRegistry[int](s, "/app/services").Watch(ctx, "web")
		})
	}},
	{"Registry.Changes", false, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		r := recipes.NewRegistry[int](s, "/app/services")
		_, err := r.Offer(ctx, "web", "a:80", 0)
		must(t, err)
		return ranging(func(ctx context.Context) iter.Seq2[recipes.InstanceChange[int], error] { return r.Changes(ctx, "web") })
	}},
	{"Held.Revoked", false, func(t *testing.T, ctx context.Context, s *zk.Session) loopRun {
		lock := recipes.NewLock(s, "/app/lock")
		h, err := lock.Acquire(ctx)
		must(t, err)
		holders, err := lock.Contenders(ctx)
		must(t, err)
		must(t, recipes.Revoke(ctx, s, holders[0]))
		return func(ctx context.Context, worked func()) error {
			defer context.AfterFunc(ctx, func() { h.Close() })()
			select {
			case <-h.Revoked():
				worked()
			case <-ctx.Done():
			}
			<-ctx.Done()
			return ctx.Err()
		}
	}},
}

// outlasts fails unless run survives a limit, says why it waits, and works once there is room.
func outlasts(t *testing.T, ctx context.Context, log *logged, run loopRun, lift func()) {
	t.Helper()
	running, stop := context.WithCancel(ctx)
	defer stop()
	var worked atomic.Bool
	ended := started(1, func(int) error { return run(running, func() { worked.Store(true) }) })
	still(t, "it has ended at the limit", ended)
	still(t, "it has ended at the limit", ended)
	if !worked.Load() && !log.Has("no room to") {
		t.Error("it waits, and the log does not say why")
	}
	lift()
	eventually(t, "it does not work after the limit has passed", worked.Load)
	stop()
	if err := soon(t, "it does not stop", ended); !recipes.Ended(running, err) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func TestLoopsOutlastLimits(t *testing.T) {
	for _, loop := range loops {
		for _, limit := range passingLimits {
			if !loop.writes && limit.name != "watches" {
				continue
			}
			t.Run(loop.name+"/"+limit.name, func(t *testing.T) {
				log := &logged{}
				bubble(t, 1, withLimits(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s, err := newSession(ctx, c.Member(0), limit.session)
					must(t, err)
					_, err = s.Create(ctx, "/app", nil, zk.Persistent)
					must(t, err)
					run := loop.prepare(t, ctx, s)
					outlasts(t, ctx, log, run, limit.reach(t, ctx, s))
				})
			})
		}
	}
}

// Only a client's feeds have a limit.
func TestFollowOutlastsTheLimitOfFeeds(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		client, err := clientOf(ctx, c, c.Member(0))
		must(t, err)
		s := sessionOf(t, client)
		feeding, lift := context.WithCancel(ctx)
		for err == nil {
			_, err = s.Feed(feeding, "/other", zk.FeedOptions{})
		}
		wants(t, err, zk.ErrLimitReached)
		outlasts(t, ctx, log, ranging(func(ctx context.Context) iter.Seq2[zk.Update, error] {
			return recipes.Follow(ctx, s, "/app", zk.FeedOptions{Snapshot: true})
		}), lift)
	})
}

// twoSessions gives out its second session once the first has ended.
type twoSessions [2]*zk.Session

func (two twoSessions) Session(ctx context.Context) (*zk.Session, error) {
	// A call fails as soon as Close begins, and Session only once it has ended.
	if _, _, err := two[0].Exists(ctx, "/"); err == nil {
		return two[0], nil
	}
	return two[1].Session(ctx)
}

func TestCacheOutlastsALimitOnceItIsFilled(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		crowded, err := newSession(ctx, c.Member(0), fewWatches)
		must(t, err)
		lift := useUpWatches(t, ctx, crowded)
		wants(t, recipes.NewCache(crowded, "/app").Start(ctx), zk.ErrLimitReached)

		first := session(t, ctx, c.Member(0))
		cache := recipes.NewCache(twoSessions{first, crowded}, "/app")
		defer cache.Close()
		must(t, cache.Start(ctx))
		must(t, first.Close())
		_, err = crowded.Create(ctx, "/app", nil, zk.Persistent)
		must(t, err)
		eventually(t, "the waiting cache is not stale", cache.Stale)
		outlasts(t, ctx, log, ranging(cache.Changes), lift)
	})
}

// A job with an id needs one watch more than its claim.
func TestRefusedWatchUsesNoAttempt(t *testing.T) {
	for free := range 4 {
		t.Run(fmt.Sprint(free, " watches are free"), func(t *testing.T) {
			log := &logged{}
			bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, err := newSession(ctx, c.Member(0), fewWatches)
				must(t, err)
				q := recipes.NewQueue[string](s, "/jobs")
				enqueue(t, ctx, q, "x", recipes.EnqueueOptions{ID: "a"}, true)
				reserving, release := context.WithCancel(ctx)
				for i := range free {
					_, _, _, err := s.ExistsW(reserving, fmt.Sprint("/reserved-", i))
					must(t, err)
				}
				lift := useUpWatches(t, ctx, s)
				release()
				retry := recipes.Retry[string]{Times: 1, Failed: recipes.NewQueue[string](s, "/dead"), Timeout: time.Second}
				outlasts(t, ctx, log, func(ctx context.Context, worked func()) error {
					return q.Work(ctx, 1, retry, func(ctx context.Context, _ *textMessage) error {
						if ctx.Err() == nil {
							worked()
						}
						return nil
					})
				}, lift)
			})
		})
	}
}

// CRON-L3: the job may be the cleanup.
func TestScheduleKeepsRunningWithoutRoom(t *testing.T) {
	for name, reach := range map[string]func(*testing.T, context.Context, *zk.Session) func(){
		"full tree": fillTreeAndMargin,
		"quota": func(t *testing.T, ctx context.Context, s *zk.Session) func() {
			return hardQuota(t, ctx, s, "/app", "byteHardLimit=1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, withLimits(&logged{}), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				job := recipes.NewCron(s, "/app/cron", recipes.Every(time.Minute))
				running, stop := context.WithCancel(ctx)
				var wg sync.WaitGroup
				defer wg.Wait()
				defer stop()
				ticks := make(chan *recipes.Tick, 100)
				wg.Go(func() {
					job.Run(running, func(_ context.Context, tick *recipes.Tick) error {
						ticks <- tick
						if tick.Time.Minute()%2 == 0 {
							return nil
						}
						return errors.New(strings.Repeat("x", 1000))
					})
				})
				eventually(t, "the schedule stores no status", func() bool {
					_, err := job.Status(ctx)
					return err == nil
				})
				reach(t, ctx, s)
				last := soon(t, "no tick", ticks).Time
				for i := 0; i < 4 || last.Minute()%2 == 0; i++ {
					tick := soon(t, "no further tick", ticks)
					if want := last.Add(time.Minute); !tick.Time.Equal(want) || tick.Attempt != 1 {
						t.Fatalf("got attempt %d at %v, want the first at %v", tick.Attempt, tick.Time, want)
					}
					last = tick.Time
				}
				eventually(t, "the failure is not stored", func() bool {
					status, _ := job.Status(ctx)
					return status.Last.Equal(last) && status.Error != "" && status.Failures == 1
				})
			})
		})
	}
}

// oldSchedule returns an hourly job that is due in 20 s. Its status has at least size
// bytes, but lacks the padding, like one that an earlier release has stored.
func oldSchedule(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, size int) *recipes.Cron {
	t.Helper()
	job := recipes.NewCron(s, "/app/cron", recipes.Every(time.Hour))
	now := s.Now().UTC().Truncate(time.Hour)
	stamp := func(d time.Duration) string { return now.Add(d).Format(time.RFC3339) }
	status := fmt.Sprintf(`{"location":"UTC","next":%q,"cursor":%q}`, stamp(time.Hour), stamp(0))
	_, err := s.Create(ctx, "/app/cron/cron-status", fmt.Appendf(nil, "%-*s", size, status), zk.Parents)
	must(t, err)
	must(t, c.Advance(ctx, time.Hour-s.Now().Sub(now)-20*time.Second))
	return job
}

// CRON-L3
func TestScheduleOfAnEarlierReleaseRunsInAFullTree(t *testing.T) {
	bubble(t, 1, withLimits(&logged{}), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		job := oldSchedule(t, ctx, c, s, 0)
		fillTree(t, ctx, s)
		running, stop := context.WithCancel(ctx)
		ended := started(1, func(int) error {
			return job.Run(running, func(context.Context, *recipes.Tick) error { return errors.New("failed") })
		})
		eventually(t, "the run's failure is not stored", func() bool {
			status, _ := job.Status(ctx)
			return status.Failures == 1
		})
		stop()
		<-ended
	})
}

func TestPartitionerMovesShardsWhileNewOnesHaveNoRoom(t *testing.T) {
	log := &logged{}
	bubble(t, 1, withLimits(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		shards := func(n int) (list []string) {
			for i := range n {
				list = append(list, fmt.Sprint("shard-", i))
			}
			return list
		}
		run := func(id string) (p *recipes.Partitioner, stop func()) {
			p = recipes.NewPartitioner(s, "/app/shards", id, shards(46))
			running, cancel := context.WithCancel(ctx)
			ended := started(1, func(int) error {
				return p.Run(running, func(context.Context, string, *recipes.Held) error { return nil })
			})
			return p, func() { cancel(); <-ended }
		}
		a, stopA := run("a")
		defer stopA()
		b, stopB := run("b")
		eventually(t, "they do not share the shards", func() bool { return len(b.Owned()) > 0 && len(a.Owned())+len(b.Owned()) == 46 })
		lift := fillTree(t, ctx, s)
		must(t, a.SetItems(shards(47))) // its digest has one more digit
		eventually(t, "the new list is not refused", func() bool { return log.Has("no room to own shards") })
		for i := range 30 { // so the tree stays full without b's znodes
			_, err := s.Create(ctx, fmt.Sprint("/ballast-", i), make([]byte, 900), zk.Ephemeral)
			must(t, err)
		}
		stopB()
		eventually(t, "b's shards have no owner", func() bool { return len(a.Owned()) == 46 })
		lift()
		eventually(t, "the new shard has no owner", func() bool { return len(a.Owned()) == 47 })
	})
}

func TestWorkersShareTheirWarning(t *testing.T) {
	log := &logged{}
	bubble(t, 1, withLimits(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := newSession(ctx, c.Member(0), zk.SessionConfig{MaxEphemerals: 8})
		must(t, err)
		q := recipes.NewQueue[string](s, "/jobs")
		must(t, q.Put(ctx, "x"))
		createUntil(t, ctx, s, zk.ErrLimitReached, 0, zk.Ephemeral)
		stop := startWork(t, ctx, q, 8, recipes.Retry[string]{}, func(context.Context, *textMessage) error { return nil })
		time.Sleep(50 * time.Second)
		stop()
		if n := log.Count("no room to claim a job"); n != 1 {
			t.Errorf("got %d warnings, want 1", n)
		}
	})
}

// After an upgrade, or with less memory, a tree can be far above its limit. A service with
// a thousand shards has as many ephemeral znodes.
func TestWorkersDrainATreeThatIsFarAboveItsLimit(t *testing.T) {
	var limit atomic.Int64
	cfg := zktest.Config{Configure: func(_ int, cfg *zk.Config) { cfg.MaxDataBytes = limit.Load() }}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
		for range 6 {
			must(t, q.Put(ctx, strings.Repeat("x", 512<<10)))
		}
		limit.Store(2 << 20)
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		s := session(t, ctx, c.Member(0))
		for i := 0; i < 1000; i += 20 {
			_, err := s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpCreate("/e", nil, zk.Ephemeral|zk.Sequential)}, 20)...)
			must(t, err)
		}
		q = recipes.NewQueue[string](s, "/jobs")
		wants(t, q.Put(ctx, "x"), zk.ErrNoSpace)
		defer startWork(t, ctx, q, 1, recipes.Retry[string]{}, func(context.Context, *textMessage) error { return nil })()
		eventually(t, "the queue is not drained", func() bool { return len(names(t, ctx, s, "/jobs/entries")) == 0 })
	})
}

// In a used-up quota, a status without padding may have room for a start, and none for its outcome.
func TestRunIsNotRepeatedWhileItsOutcomeHasNoRoom(t *testing.T) {
	log := &logged{}
	bubble(t, 1, withLimits(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		job := oldSchedule(t, ctx, c, s, 240)
		lift := hardQuota(t, ctx, s, "/app/cron/cron-status", "byteHardLimit=1")
		running, stop := context.WithCancel(ctx)
		var runs atomic.Int32
		ended := started(1, func(int) error {
			return job.Run(running, func(context.Context, *recipes.Tick) error {
				runs.Add(1)
				return nil
			})
		})
		eventually(t, "the outcome is not refused", func() bool { return runs.Load() > 0 && log.Has("no room to run") })
		still(t, "Run has ended", ended)
		lift()
		eventually(t, "the outcome is not stored", func() bool {
			status, _ := job.Status(ctx)
			return !status.Succeeded.IsZero()
		})
		if n := runs.Load(); n != 1 {
			t.Errorf("got %d runs, want 1", n)
		}
		stop()
		<-ended
	})
}

// Q-S17, CRON-L3
func TestControlsWorkInAFullTree(t *testing.T) {
	bubble(t, 1, withLimits(&logged{}), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, job := recipes.NewQueue[string](s, "/app/jobs"), recipes.NewCron(s, "/app/cron", recipes.Every(24*time.Hour))
		must(t, q.Put(ctx, "x"))
		running, stop := context.WithCancel(ctx)
		ticks := make(chan *recipes.Tick, 10)
		ended := started(1, func(int) error {
			return job.Run(running, func(_ context.Context, tick *recipes.Tick) error {
				ticks <- tick
				return nil
			})
		})
		eventually(t, "the schedule stores no status", func() bool {
			_, err := job.Status(ctx)
			return err == nil
		})
		fillTreeAndMargin(t, ctx, s)

		must(t, q.SetPaused(ctx, true))
		must(t, q.SetLimit(ctx, 1000))
		if stats, err := q.Stats(ctx); err != nil || !stats.Paused || stats.Limit != 1000 {
			t.Errorf("got %+v, %v, want a paused queue with a limit of 1000", stats, err)
		}
		must(t, q.SetPaused(ctx, false))
		must(t, job.SetPaused(ctx, true))
		must(t, job.RunNow(ctx))
		if tick := soon(t, "no extra run", ticks); !tick.Manual {
			t.Errorf("got %+v, want a manual run", tick)
		}
		must(t, job.SetPaused(ctx, false))

		// Nothing else gets through under a control's name.
		wants(t, recipes.NewQueue[string](s, "/app/new").SetPaused(ctx, true), zk.ErrNoSpace)
		for _, op := range []zk.Op{
			zk.OpCreate("/app/claim-limit", []byte("1"), 0),
			zk.OpCreate("/app/cron-control", []byte("{}"), 0),
			zk.OpCreate("/app/jobs/claim-limit", []byte("1"), zk.Sequential),
			zk.OpSet("/app/jobs/claim-limit", make([]byte, 129), zk.AnyVersion),
		} {
			_, err := s.Txn(ctx, op)
			wants(t, err, zk.ErrNoSpace)
		}
		stop()
		<-ended
	})
}
