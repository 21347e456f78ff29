// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

func TestRefusedJobHoldsUpOnlyItsOrderKey(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxValueSize: 8000}}, func(s *service) {
		key, waiting := options{OrderKey: "k"}, numbered("waiting ", 300)
		s.commit("/q", key, "before")
		s.commit("/q", options{OrderKey: "k", ID: "big\x00"}, strings.Repeat("x", 8001))
		s.commit("/q", key, waiting...)
		s.commit("/q", options{OrderKey: "other"}, "other key")
		s.commit("/other", key, "other queue")
		stop := s.relay(s.Member(0), nil)
		s.settle(301)
		stop()
		s.relay(s.client("next"), nil)
		s.commit("/q", key, "last")
		s.commit("/q", options{}, "no key")
		s.settle(302)
		time.Sleep(3 * time.Second)
		s.wantQueued("/q", "before", "other key", "no key")
		s.wantQueued("/other", "other queue")
		refused := s.backlog().Refused
		if len(refused) != 1 {
			s.t.Fatalf("refused: %+v, want one job", refused)
		}
		if j := refused[0]; j.Queue != "/q" || j.ID != "big\x00" || j.OrderKey != "k" || !strings.Contains(j.Error, zk.ErrTooLarge.Error()) {
			s.t.Errorf("refused: %+v, want the big job", j)
		}
		if n := s.logs.refused.Load(); n != 1 {
			s.t.Errorf("the refusal was logged %d times, want once", n)
		}
		must(s.t, discard(s.ctx, s.db, refused[0]))
		s.settle(0)
		s.wantQueued("/q", slices.Concat([]string{"before", "other key", "no key"}, waiting, []string{"last"})...)
	})
}

func TestDiscardDuringARetryKeepsTheOrder(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxValueSize: 8000}}, func(s *service) {
		key, waiting := options{OrderKey: "k"}, numbered("", 300)
		s.commit("/q", key, strings.Repeat("x", 8001))
		s.commit("/q", key, waiting...)
		var reads atomic.Int64
		s.relay(s.Member(0), func(_ context.Context, query string, after bool) error {
			if after && isRetry(query) && reads.Add(1) == 1 {
				s.exec("DELETE FROM outbox WHERE error <> ''")
			}
			return nil
		})
		s.settle(0)
		s.wantQueued("/q", waiting...)
	})
}

func TestFloodOfRefusedJobsHoldsUpNoOther(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		allow := s.forbid("/forbidden")
		flood := numbered("", testsize.Pick(600, 10_000))
		tx := s.begin()
		for _, job := range flood {
			s.add(tx, s.queue("/forbidden"), options{OrderKey: job}, job)
		}
		must(s.t, tx.Commit())
		s.SlowDisk(0, 2*time.Millisecond)
		s.relay(s.Member(0), nil)
		wantQuick := func(limit time.Duration) {
			s.t.Helper()
			s.commit("/q", options{}, "job")
			committed := time.Now()
			_, err := s.queue("/q").Take(s.ctx)
			must(s.t, err)
			if took := time.Since(committed); took > limit {
				s.t.Errorf("a job took %v beside %d refused ones, want at most %v", took, len(flood), limit)
			}
		}
		wantQuick(100*time.Millisecond + time.Duration(len(flood))*200*time.Microsecond) // a tenth of a sync each
		for range 5 {
			wantQuick(100 * time.Millisecond)
		}
		if refused := s.settle(len(flood)).Refused; len(refused) != 100 || !strings.Contains(refused[0].Error, zk.ErrNoAuth.Error()) {
			s.t.Errorf("refused: %+v, want 100 jobs that an ACL forbids", refused)
		}
		allow()
		s.settle(0)
		got := s.queued("/forbidden")
		slices.Sort(got)
		if !slices.Equal(got, slices.Sorted(slices.Values(flood))) {
			s.t.Errorf("got %d jobs, want each of the %d once", len(got), len(flood))
		}
	})
}

func TestUsedUpQuotaHoldsItsQueue(t *testing.T) {
	onBoth(t, setup{config: zk.Config{EnforceQuota: true}}, func(s *service) {
		for _, path := range []string{"/q/entries", "/zookeeper/quota/q/entries/zookeeper_stats", "/zookeeper/quota/q/entries/zookeeper_limits"} {
			_, err := s.s.Create(s.ctx, path, nil, zk.Parents)
			must(s.t, err)
		}
		limit := func(znodes int) {
			_, err := s.s.Set(s.ctx, "/zookeeper/quota/q/entries/zookeeper_limits", fmt.Appendf(nil, "countHardLimit=%d", znodes), zk.AnyVersion)
			must(s.t, err)
		}
		limit(1)
		jobs := numbered("", 40)
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		s.commit("/other", options{}, "job")
		s.relay(s.Member(0), nil)
		s.settle(len(jobs))
		s.wantQueued("/other", "job")
		limit(100)
		s.settle(0)
		s.wantQueued("/q", jobs...)
	})
}

func TestFullTreeOnlyDelays(t *testing.T) {
	simulate(t, newSQLite(t), setup{config: zk.Config{MaxDataBytes: 1 << 20}}, func(s *service) {
		jobs := numbered(strings.Repeat("x", 100_000), 30)
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		s.relay(s.Member(0), nil)
		eventually(s.t, "the relay does not warn", func() bool { return s.logs.refused.Load()+s.logs.failed.Load() > 0 })
		for i, want := range jobs {
			if got, err := s.queue("/q").Take(s.ctx); err != nil || string(got) != want {
				s.t.Fatalf("took a job that ends in %q, %v, want job %d", strings.Trim(string(got), "x"), err, i)
			}
		}
		s.settle(0)
		s.wantQueued("/q")
	})
}

func TestFullQueueKeepsItsJobsInTheOutbox(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		q, jobs := s.queue("/q"), numbered("", 10)
		q.MaxItems = 3
		tx := s.begin()
		s.add(tx, q, options{OrderKey: "k"}, jobs...)
		must(s.t, tx.Commit())
		s.commit("/other", options{}, "job")
		s.relay(s.Member(0), nil)
		if refused := s.settle(7).Refused; len(refused) != 1 || !strings.Contains(refused[0].Error, "MaxItems") {
			s.t.Errorf("refused: %+v, want one job, for MaxItems", refused)
		}
		s.wantQueued("/other", "job")
		for _, want := range jobs {
			if got, err := q.Take(s.ctx); err != nil || string(got) != want {
				s.t.Fatalf("took %q, %v, want %q", got, err, want)
			}
		}
	})
}

func TestDamagedRowIsRefused(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.commit("/path", options{}, "job")
		s.commit("/layout", options{}, "job")
		s.commit("/zookeeper/config", options{}, "job")
		s.exec("UPDATE outbox SET queue = 'ä' WHERE queue = '/path'")
		s.exec("UPDATE outbox SET layout = 99 WHERE queue = '/layout'")
		s.commit("/q", options{}, "job")
		s.relay(s.Member(0), nil)
		s.settle(3)
		s.wantQueued("/q", "job")
	})
}

func TestUsedUpQuotaAboveTheRelayStopsNoOtherQueue(t *testing.T) {
	simulate(t, newSQLite(t), setup{config: zk.Config{EnforceQuota: true}}, func(s *service) {
		stop := s.relay(s.Member(0), nil)
		s.commit("/q", options{}, "a", "b", "c", "d", "e")
		s.settle(0)
		for _, name := range []string{"stats", "limits"} {
			_, err := s.s.Create(s.ctx, "/zookeeper/quota/outbox/zookeeper_"+name, []byte("byteHardLimit=1"), zk.Parents)
			must(s.t, err)
		}
		jobs := numbered("", 40)
		s.commit("/other", options{}, jobs...)
		s.settle(0)
		stop()
		s.relay(s.Member(0), nil)
		s.commit("/other", options{}, "last")
		s.settle(0)
		s.wantQueued("/other", append(jobs, "last")...)
	})
}

// commitLimited adds jobs for a queue with MaxItems, and returns the queue.
func (s *service) commitLimited(maxItems int, opt options, jobs ...string) *recipes.Queue[[]byte] {
	s.t.Helper()
	q, tx := s.queue("/limited"), s.begin()
	q.MaxItems = maxItems
	s.add(tx, q, opt, jobs...)
	must(s.t, tx.Commit())
	return q
}

func (s *service) wantTaken(q *recipes.Queue[[]byte], want string) {
	s.t.Helper()
	if got, err := q.Take(s.ctx); err != nil || string(got) != want {
		s.t.Fatalf("took %q, %v, want %q", got, err, want)
	}
}

func TestDrainingQueueHastensNoRetryOfAnother(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		const refused = 50
		s.forbid("/forbidden")
		s.commit("/forbidden", options{}, numbered("", refused)...)
		jobs := numbered("", 20)
		q := s.commitLimited(1, options{}, jobs...)
		s.relay(s.Member(0), nil)
		s.settle(refused + len(jobs) - 1)
		s.wantTaken(q, jobs[0])
		began, before := time.Now(), s.s.LastZxid()
		for _, job := range jobs[1:] {
			time.Sleep(50 * time.Millisecond)
			s.wantTaken(q, job)
		}
		took := time.Since(began)
		writes, limit := int(s.s.LastZxid()-before), 4*len(jobs)+(refused+1)*int(took/time.Second+1)
		if writes > limit || took > 3*time.Second {
			s.t.Errorf("%d writes in %v, want at most %d in 3 s", writes, took, limit)
		}
	})
}

func TestFullQueueCostsNoMoreWithALargerBacklog(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		jobs := numbered("", 1100)
		q := s.commitLimited(10, options{OrderKey: "k"}, jobs...)
		var reads atomic.Int64
		s.relay(s.Member(0), func(_ context.Context, query string, after bool) error {
			if after && isRetry(query) {
				reads.Add(1)
			}
			return nil
		})
		s.settle(len(jobs) - 10)
		for _, job := range jobs[:60] {
			s.wantTaken(q, job)
		}
		if n := reads.Load(); n > 12 {
			s.t.Errorf("%d reads of held rows to fill the queue 5 times, want at most 12", n)
		}
	})
}

func TestQueueAtItsQuotaCostsNoMoreWithALargerBacklog(t *testing.T) {
	simulate(t, newSQLite(t), setup{config: zk.Config{EnforceQuota: true}}, func(s *service) {
		const quota = "/zookeeper/quota/q/entries/zookeeper_"
		for _, path := range []string{"/q/entries", quota + "stats", quota + "limits"} {
			_, err := s.s.Create(s.ctx, path, []byte("countHardLimit=2"), zk.Parents)
			must(s.t, err)
		}
		jobs := numbered("", 1400)
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		var reads atomic.Int64
		s.relay(s.Member(0), func(_ context.Context, query string, after bool) error {
			if after && isRetry(query) {
				reads.Add(1)
			}
			return nil
		})
		s.settle(len(jobs) - 256) // a batch can exceed a quota
		for _, job := range jobs[:257] {
			s.wantTaken(s.queue("/q"), job)
		}
		synctest.Wait() // The read that follows the last batch must not count.
		reads.Store(0)
		began := time.Now()
		for _, job := range jobs[257:513] {
			s.wantTaken(s.queue("/q"), job)
		}
		if n, took := reads.Load(), time.Since(began); n > 2 || took > 100*time.Millisecond {
			s.t.Errorf("the next batch took %d reads of held rows and %v, want at most 2 and 100 ms", n, took)
		}
	})
}

func TestFullQueueTakesItsOldestJobsFirst(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxValueSize: 8000}}, func(s *service) {
		s.commitLimited(2, options{}, numbered(strings.Repeat("x", 8000), 40)...) // they hold up no other
		s.relay(s.Member(0), nil)
		s.settle(40)
		jobs := numbered("", 30)
		for i := range len(jobs) / 2 {
			q := s.commitLimited(2, options{}, jobs[2*i:2*i+2]...)
			time.Sleep(100 * time.Millisecond)
			s.wantTaken(q, jobs[i])
		}
		for _, job := range jobs[len(jobs)/2:] {
			s.wantTaken(s.queue("/limited"), job)
		}
		s.settle(40)
	})
}

func TestGivingUpAJobThatHasGoneHitsNoOther(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		allow := s.forbid("/q")
		s.commit("/q", options{}, "first")
		first := s.settle(1).Refused[0]
		allow()
		s.settle(0)
		s.forbid("/q")
		s.commit("/q", options{}, "second")
		s.settle(1)
		must(s.t, discard(s.ctx, s.db, first))
		if b := s.backlog(); b.Jobs != 1 {
			s.t.Errorf("the backlog is %+v, want the second job", b)
		}
	})
}

func TestNewestLimitCountsForHeldJobs(t *testing.T) {
	for _, limit := range []int{0, 1000} {
		onBoth(t, setup{}, func(s *service) {
			jobs := numbered("", 300)
			s.commitLimited(2, options{OrderKey: "k"}, jobs...)
			s.relay(s.Member(0), nil)
			s.settle(len(jobs) - 2)
			s.commitLimited(limit, options{}, "last")
			s.settle(0)
			s.wantQueued("/limited", append(jobs, "last")...)
		})
	}
}

func TestNewRelayGivesRoomToTheOldestJob(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		q := s.commitLimited(1, options{}, "a", "b")
		stop := s.relay(s.Member(0), nil)
		s.settle(1)
		stop()
		s.wantTaken(q, "a")
		s.commitLimited(1, options{}, "c")
		s.relay(s.Member(0), nil)
		s.wantTaken(q, "b")
		s.wantTaken(q, "c")
	})
}

func TestRefusedJobDelaysNoOtherOfItsLimitedQueue(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxValueSize: 8000}}, func(s *service) {
		s.commitLimited(5, options{}, strings.Repeat("x", 8001))
		s.relay(s.Member(0), nil)
		s.settle(1)
		for _, job := range numbered("", 5) {
			time.Sleep(310 * time.Millisecond)
			began := time.Now()
			s.wantTaken(s.commitLimited(5, options{}, job), job)
			if took := time.Since(began); took > 60*time.Millisecond {
				s.t.Errorf("job %s took %v, want at most 60 ms", job, took)
			}
		}
	})
}
