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
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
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
			if after && strings.Contains(query, "seq > ") && reads.Add(1) == 1 {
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
