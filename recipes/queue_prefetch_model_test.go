// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// plannedJob is a job, and what its function does. Its first byte is its index.
type plannedJob struct {
	recipes.EnqueueOptions
	size, result int
	takes        time.Duration
	snoozes      bool     // in its first run
	script       []string // by attempt; the last step repeats
}

// workPlan is all that two runs have in common.
type workPlan struct {
	jobs                  []plannedJob
	workers, times, limit int
}

// workTrace is what a user can see of a run.
type workTrace struct {
	mu       sync.Mutex
	starts   []int               // the jobs, in the order of their first runs
	attempts map[int][]int       // of each job's runs, without snoozes
	tokens   map[string]zk.Token // the last of each order key, or of a job without one
	ends     map[int]string
	crashes  int
}

func oneOf[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func randomPlan(r *rand.Rand) workPlan {
	p := workPlan{workers: oneOf(r, 1, 1, 1, 4), times: oneOf(r, 0, 2, 3), limit: r.IntN(8) / 7 * 2}
	troubles := []string{"fail"}
	if p.workers == 1 && r.IntN(3) > 0 { // With more workers, chance decides which running jobs a crash hits.
		troubles = append(troubles, "crash")
	}
	rarely := func(n int) int { return r.IntN(n) / (n - 1) }
	delayed := oneOf(r, 2, 10)
	for i := range 60 {
		j := plannedJob{size: 1 + rarely(20)*150_000, result: 1 + rarely(10)*5000, snoozes: rarely(15) == 1}
		j.takes = oneOf(r, 0, 100*time.Microsecond) + time.Duration(rarely(40)*oneOf(r, 60, 250))*time.Millisecond
		j.OrderKey, j.Priority = oneOf(r, "", "", "", "", "a", "b"), r.IntN(2)
		j.Delay = time.Duration(rarely(delayed)) * time.Second
		if r.IntN(2) == 0 {
			j.ID, j.Keep = fmt.Sprint(i), time.Hour
		}
		for range rarely(8) * (1 + r.IntN(3)) {
			j.script = append(j.script, oneOf(r, troubles...))
		}
		j.script = append(j.script, oneOf(r, "succeed", "succeed", "succeed", "succeed", "succeed", "ack", "give up"))
		p.jobs = append(p.jobs, j)
	}
	return p
}

// begin records the start of a job, and returns its step.
func (w *workTrace) begin(t *testing.T, j plannedJob, m *recipes.Message[[]byte]) (step string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	job, line := int(m.Value[0]), j.OrderKey
	if line == "" {
		line = fmt.Sprint(job)
	}
	if m.Token() <= w.tokens[line] {
		t.Errorf("job %d: got the token %v, want more than %v", job, m.Token(), w.tokens[line])
	}
	w.tokens[line] = m.Token()
	if !slices.Contains(w.starts, job) {
		w.starts = append(w.starts, job)
		if j.snoozes {
			return "snooze"
		}
	}
	w.attempts[job] = append(w.attempts[job], m.Attempt())
	step = j.script[min(m.Attempt(), len(j.script))-1]
	if step == "crash" {
		w.crashes++
	}
	return step
}

// process works until a job crashes it, or for a while.
func (p workPlan) process(t *testing.T, ctx context.Context, s *zk.Session, prefetch int, w *workTrace) {
	defer s.Close()
	ctx, stop := context.WithTimeout(ctx, 700*time.Millisecond)
	defer stop()
	retry := recipes.Retry[[]byte]{
		Prefetch: prefetch, Times: p.times, Failed: rawQueue(s, "/dead"), After: time.Millisecond, Grace: time.Second,
	}
	rawQueue(s, "/q").Work(ctx, p.workers, retry, func(ctx context.Context, m *recipes.Message[[]byte]) error {
		j := p.jobs[m.Value[0]]
		step := w.begin(t, j, m)
		time.Sleep(j.takes)
		m.Result = make([]byte, j.result)
		switch step {
		case "snooze":
			return m.Nack(ctx, time.Millisecond)
		case "fail":
			return errors.New("down")
		case "crash":
			return s.Close()
		case "ack":
			return m.AckWith(ctx, zk.OpCreate(fmt.Sprint("/acked-", m.Value[0]), nil, 0))
		case "give up":
			return recipes.ErrGiveUp
		}
		return nil
	})
}

func rawQueue(s zk.SessionSource, path string) *recipes.Queue[[]byte] {
	return &recipes.Queue[[]byte]{Session: s, Path: path, Codec: recipes.Raw{}}
}

func (p workPlan) run(t *testing.T, prefetch int) *workTrace {
	w := &workTrace{attempts: map[int][]int{}, tokens: map[string]zk.Token{}, ends: map[int]string{}}
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := rawQueue(session(t, ctx, c.Member(0)), "/q")
		must(t, q.SetLimit(ctx, p.limit))
		for i, j := range p.jobs {
			_, err := q.Enqueue(ctx, slices.Repeat([]byte{byte(i)}, j.size), j.EnqueueOptions)
			must(t, err)
		}
		for left := len(p.jobs); left > 0; left, _ = q.Len(ctx) {
			p.process(t, ctx, session(t, ctx, c.Member(0)), prefetch, w)
		}
		for i, j := range p.jobs {
			if j.ID != "" {
				job, err := q.Job(ctx, j.ID)
				w.ends[i] = fmt.Sprint(job.Status, " ", len(job.Result), err)
			}
		}
		for _, letter := range listJobs(t, ctx, rawQueue(q.Session, "/dead")) {
			w.ends[int(letter.Value[0])] += " dead"
		}
	})
	return w
}

// Q-S21 to Q-S23: the differences are those that the guide lists.
func TestPrefetchChangesOnlyWhatItsPageLists(t *testing.T) {
	for seed := range uint64(testsize.Pick(4, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			p, prefetch := randomPlan(r), oneOf(r, 1, 5, 500)
			plain, ahead := p.run(t, 0), p.run(t, prefetch)
			lost := 0
			for i := range p.jobs {
				got, want := ahead.attempts[i], plain.attempts[i]
				if ahead.ends[i] != plain.ends[i] {
					t.Errorf("job %d: got the end %q, want %q", i, ahead.ends[i], plain.ends[i])
				}
				if slices.Equal(got, want) {
					continue
				}
				lost++
				unstarted := len(want) > 1 && slices.Equal(got, want[1:]) || len(want) == 1 && slices.Equal(got, []int{2})
				repeated := p.jobs[i].script[0] == "succeed" && slices.Equal(got, []int{1, 2})
				if !unstarted && !repeated {
					t.Errorf("job %d: got the attempts %v, want %v or only the first one lost", i, got, want)
				}
			}
			if lost > ahead.crashes*prefetch {
				t.Errorf("%d jobs have lost an attempt in %d crashes, want at most %d in each", lost, ahead.crashes, prefetch)
			}
			// Jobs without a key keep their order if they are ready from the start.
			for _, key := range []string{"a", "b", ""} {
				other := func(i int) bool {
					return p.jobs[i].OrderKey != key || key == "" && (p.jobs[i].Delay > 0 || p.workers > 1)
				}
				got := slices.DeleteFunc(slices.Clone(ahead.starts), other)
				if want := slices.DeleteFunc(slices.Clone(plain.starts), other); !slices.Equal(got, want) {
					t.Errorf("key %q: got the order %v, want %v", key, got, want)
				}
			}
		})
	}
}
