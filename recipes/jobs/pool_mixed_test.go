// SPDX-License-Identifier: Apache-2.0

package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

func onMember(t *testing.T, log slog.Handler, fn func(t *testing.T, ctx context.Context, s *scene)) {
	t.Parallel()
	zktest.Run(t, 1, zktest.Config{Base: zk.Config{Logger: slog.New(log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.SlowDisk(0, time.Millisecond) // so that the instances take turns
		fn(t, ctx, &scene{Cluster: c, t: t, ctx: ctx, source: c.Member(0)})
	})
}

// skip moves the ensemble's clock on, in steps between which the workers can act.
func (s *scene) skip(d time.Duration) {
	const step = 5 * time.Minute
	for range d / step {
		must(s.t, s.Advance(s.ctx, step))
		time.Sleep(2 * time.Second)
	}
}

// Q-S7: the canary needs 30 s for these jobs. In bursts it would get two of each.
func TestCanaryGetsAllJobsOfANewKind(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a long rollout")
	onMember(t, slog.DiscardHandler, func(t *testing.T, ctx context.Context, s *scene) {
		old, canary := s.pool(), s.pool()
		sendMail.Handle(old, succeed)
		bill.Handle(canary, func(context.Context, *jobs.Job[Invoice]) error { time.Sleep(time.Second); return nil })
		defer s.work(old, 10)()
		defer s.work(canary, 2)()
		for range 60 {
			enqueue(s, bill, Invoice{}, options{})
		}
		eventually(t, "jobs are left", func() bool { return s.empty(old) })
		if dead := s.list(old.Failed); len(dead) > 0 {
			t.Errorf("got the dead letters %+v, want none", dead)
		}
	})
}

// Q-S7, Q-S10: neither attempts nor snoozes change the hour that a job is left to others.
func TestRemovedKindEndsAfterAnHour(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a long rollout")
	for name, again := range map[string]func(context.Context, *jobs.Job[int], time.Duration) error{
		"attempts": func(_ context.Context, _ *jobs.Job[int], d time.Duration) error {
			return recipes.RetryAfter(d, "closed")
		},
		"snoozes": func(ctx context.Context, job *jobs.Job[int], d time.Duration) error { return job.Nack(ctx, d) },
	} {
		t.Run(name, func(t *testing.T) {
			onMember(t, slog.DiscardHandler, func(t *testing.T, _ context.Context, s *scene) {
				fax, old, next, runs := jobs.Kind[int]{Name: "fax"}, s.pool(), s.pool(), 0
				fax.Handle(old, func(ctx context.Context, job *jobs.Job[int]) error {
					runs++
					return again(ctx, job, time.Millisecond+time.Duration(runs/100)*time.Hour)
				})
				enqueue(s, fax, 1, options{})
				stop := s.work(old, 1)
				eventually(t, "too few runs", func() bool {
					got := s.list(old.Queue)
					return len(got) == 1 && time.Until(got[0].Due) > time.Minute
				})
				stop()
				sendMail.Handle(next, succeed)
				defer s.work(next, 1)()
				s.skip(time.Hour + 55*time.Minute)
				if dead := s.list(next.Failed); len(dead) != 0 {
					t.Errorf("got %+v within its hour, want no dead letter", dead)
				}
				s.skip(90 * time.Minute)
				if dead := s.list(next.Failed); len(dead) != 1 {
					t.Errorf("got %+v, want one dead letter", dead)
				}
			})
		})
	}
}

// logLines is a log that a test can read.
type logLines struct{ sync.Map }

func (l *logLines) Write(line []byte) (int, error) {
	l.Store(string(line), true)
	return len(line), nil
}

func TestLogNamesTheKind(t *testing.T) {
	var log logLines
	onMember(t, slog.NewTextHandler(&log, nil), func(t *testing.T, _ context.Context, s *scene) {
		render, p := jobs.Kind[int]{Name: "render", Times: 1, Timeout: time.Second}, s.pool()
		render.Handle(p, func(ctx context.Context, _ *jobs.Job[int]) error { time.Sleep(10 * time.Second); return ctx.Err() })
		enqueue(s, render, 1, options{})
		s.drain(p, 1)
		for _, want := range []string{"job is stuck", "job failed", "job moved to dead-letter queue"} {
			found := false
			for line := range log.Range {
				found = found || strings.Contains(line.(string), want) && strings.Contains(line.(string), "kind=render")
			}
			if !found {
				t.Errorf("got no line %q with the kind, want one", want)
			}
		}
	})
}

// Three instances run short and long jobs, reminders and a kind that fails. A
// rolling release adds the kind reindex, and removes fax.
func TestMixedPoolThroughARelease(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a long rollout")
	testsize.Search(t, testsize.Seeds{Count: 1}, func(t *testing.T, seed uint64) {
		onMember(t, slog.DiscardHandler, func(_ *testing.T, _ context.Context, s *scene) {
			p := &mixedPool{scene: s, random: rand.New(rand.NewPCG(seed, 0)), pending: map[int]bool{}, added: map[string]int{}}
			p.run()
		})
	})
}

type mixedJob struct {
	N             int
	Enqueued, Due time.Time
	Takes         time.Duration
}

type mixedPool struct {
	*scene
	random *rand.Rand
	added  map[string]int // by kind
	last   int

	mu       sync.Mutex   // guards the fields below
	pending  map[int]bool // the jobs that have not succeeded
	repaired bool         // charges succeed
}

func (p *mixedPool) add(kind string, delay, takes time.Duration) {
	p.last++
	p.added[kind]++
	opt := options{Delay: delay}
	if p.random.IntN(2) == 0 {
		opt.ID = fmt.Sprint(p.last)
	}
	p.mu.Lock()
	p.pending[p.last] = true
	p.mu.Unlock()
	enqueue(p.scene, jobs.Kind[mixedJob]{Name: kind}, mixedJob{p.last, time.Now(), time.Now().Add(delay), takes}, opt)
}

func (p *mixedPool) handle(_ context.Context, job *jobs.Job[mixedJob]) error {
	// Only retries and jobs of the new kind may have to wait.
	if late := time.Since(job.Args.Due); late < 0 || late > 5*time.Second && job.Attempt == 1 && job.Kind != "reindex" && job.Kind != "fax" {
		p.t.Errorf("%+v starts %v after its time, want 0 to 5s", job, late)
	}
	time.Sleep(job.Args.Takes)
	p.mu.Lock()
	defer p.mu.Unlock()
	if job.Kind == "fax" || job.Kind == "charge" && !p.repaired {
		return errors.New("the provider refuses")
	}
	if !p.pending[job.Args.N] {
		p.t.Errorf("%+v succeeds again, want it once", job)
	}
	delete(p.pending, job.Args.N)
	return nil
}

// start starts an instance that also knows one more kind.
func (p *mixedPool) start(more string) (stop func()) {
	pool := p.pool()
	pool.Grace = time.Minute
	for _, kind := range []string{"mail", "export", "remind", "charge", more} {
		jobs.Kind[mixedJob]{Name: kind}.Handle(pool, p.handle)
	}
	return p.work(pool, 4)
}

func (p *mixedPool) traffic(seconds int) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(p.random.Int64N(int64(d))) }
	for i := range seconds {
		p.add("mail", 0, upTo(50*time.Millisecond))
		p.add("remind", upTo(2*time.Minute), 0)
		if i%10 == 0 {
			p.add("export", 0, upTo(20*time.Second))
			p.add("charge", 0, upTo(time.Second))
		}
		time.Sleep(time.Second/2 + upTo(time.Second))
	}
}

func (p *mixedPool) run() {
	t, pool := p.t, p.pool()
	var stops [3]func()
	for i := range stops {
		stops[i] = p.start("fax")
		defer func() { stops[i]() }()
		p.add("fax", 0, 0)
	}
	p.traffic(20)
	for _, i := range p.random.Perm(len(stops)) {
		stops[i]()
		stops[i] = p.start("reindex")
		for range 20 {
			p.add("reindex", 0, 500*time.Millisecond)
		}
		p.traffic(20)
	}
	time.Sleep(10 * time.Second)
	failing := p.added["charge"] + p.added["fax"]
	must(t, pool.Queue.SetPaused(p.ctx, true)) // so that the counts are of one moment
	time.Sleep(1100 * time.Millisecond)
	if st, err := pool.Queue.Stats(p.ctx); st.Retrying != failing || st.Failing != failing || err != nil {
		t.Errorf("got %+v, %v, want %d retrying and failing", st, err, failing)
	}
	must(t, pool.Queue.SetPaused(p.ctx, false))

	time.Sleep(3 * time.Minute)
	for _, job := range p.list(pool.Queue) {
		want := map[string]string{"charge": "the provider refuses", "fax": `no handler for the kind "fax"`}[job.Value.Kind]
		stored, err := recipes.JSON[struct{ Args mixedJob }]{}.Decode(job.Data)
		must(t, err)
		if want == "" || !strings.Contains(job.Error, want) || job.Enqueued.Sub(stored.Args.Enqueued).Abs() > time.Second {
			t.Errorf("got %s with %q, enqueued at %v, want a charge or a fax, with its error and age", job.Data, job.Error, job.Enqueued)
		}
	}

	p.mu.Lock()
	p.repaired = true
	p.mu.Unlock()
	p.skip(150 * time.Minute)
	dead := p.list(pool.Failed)
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.added["fax"]; len(dead) != n || len(p.pending) != n || !p.empty(pool) {
		t.Errorf("got %d dead letters, and %v have not succeeded, want only the %d faxes and an empty queue", len(dead), p.pending, n)
	}
	s, err := p.source.Session(p.ctx)
	must(t, err)
	for z, err := range s.Walk(p.ctx, pool.Queue.Path) {
		if z.Data != "" && z.Stat.EphemeralOwner == 0 || err != nil {
			t.Errorf("got %+v, %v, want nothing left", z, err)
		}
	}
}
