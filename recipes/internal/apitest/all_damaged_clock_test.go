// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// onDamagedTree runs fn on a tree that release 4a12df06 has damaged, with the
// Mtimes that it had then. fn starts at about 00:01 on 1 January 2000.
//
// The sample is a Member.Backup of a zktest cluster of that release, and was
// written in the minute before. All three members had crashed, and the first to
// restart got a request for /api/v1/recipes/ while it was alone, which set its
// clock to 2262. That member, a Go client of it and a healthy member then used
// the recipes, as the tests below describe.
func onDamagedTree(t *testing.T, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session)) {
	t.Helper()
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		backup, err := os.Open("testdata/damaged-clock.backup.gz")
		must(t, err)
		defer backup.Close()
		must(t, c.Advance(ctx, time.Minute))
		must(t, c.Member(0).Restore(ctx, backup))
		s, err := source(ctx, c.Member(0)).Session(ctx)
		must(t, err)
		fn(t, ctx, c, s)
	})
}

// skipAhead advances the ensemble's time by d, and lets s learn of it.
func skipAhead(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, d time.Duration) {
	t.Helper()
	must(t, c.Advance(ctx, d))
	must(t, s.Sync(ctx))
}

// singleTick is a schedule with only one tick.
type singleTick time.Time

func (s singleTick) Next(t time.Time) time.Time {
	if t.Before(time.Time(s)) {
		return time.Time(s)
	}
	return time.Time{}
}

// recordTicks runs the job at path with CatchUp until stop is called. The ticks
// function returns the times of day of the job's ticks so far.
func recordTicks(t *testing.T, ctx context.Context, s *zk.Session, path string, schedule recipes.Schedule) (ticks func() string, stop func()) {
	job := recipes.NewCron(s, path, schedule)
	job.CatchUp = true
	var mu sync.Mutex
	var ran []string
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	running.Go(func() {
		err := job.Run(ctx, func(_ context.Context, tick *recipes.Tick) error {
			mu.Lock()
			defer mu.Unlock()
			ran = append(ran, strings.TrimPrefix(tick.Time.Format("2006-01-02 15:04"), "2000-01-01 "))
			return nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Run: got %v, want context.Canceled", err)
		}
	})
	ticks = func() string {
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(ran, " ")
	}
	return ticks, func() { cancel(); running.Wait() }
}

const repairWarning = "cron job was damaged by a clock in the year 2262"

func TestDamagedClockSchedulesContinueFromThePresent(t *testing.T) {
	for _, row := range []struct {
		name     string
		ticks    string // those that run between 03:01 and 04:03
		warnings int    // one for each damaged znode
	}{
		{"new", "04:00", 1},           // created by the damaged member
		{"ran", "04:00", 1},           // its client has run a tick of 2262
		{"interrupted", "04:00", 1},   // a tick of 2262 awaits a retry
		{"skipped", "04:00", 1},       // MaxDelay has moved only the cursor
		{"catch-up", "04:00", 1},      // has run the ticks up to 3 January
		{"manual", "04:00", 1},        // RunNow has left the cursor alone
		{"retried", "00:00 04:00", 1}, // a real tick was interrupted on the damaged member
		{"resumed", "04:00", 1},       // only the control znode is damaged
		{"resumed-seen", "04:00", 2},  // a healthy leader has obeyed that control znode
		{"healthy", "01:00 02:00 03:00 04:00", 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			var log logged
			onDamagedTree(t, logTo(&log), func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				path := "/cron/" + row.name
				skipAhead(t, ctx, c, s, 3*time.Hour)
				ticks, stop := recordTicks(t, ctx, s, path, recipes.Every(time.Hour))
				defer stop()
				time.Sleep(5 * time.Second)
				st, err := recipes.NewCron(s, path, nil).Status(ctx)
				must(t, err)
				if !st.Next.Equal(time.Date(2000, 1, 1, 4, 0, 0, 0, time.UTC)) || st.Running ||
					slices.ContainsFunc([]time.Time{st.Last, st.Started, st.Finished, st.Succeeded}, s.Now().Before) {
					t.Errorf("got status %+v, want the next tick at 04:00, and all other times in the past", st)
				}
				skipAhead(t, ctx, c, s, time.Hour)
				time.Sleep(2 * time.Minute)
				if got := ticks(); got != row.ticks {
					t.Errorf("got ticks %q, want %q", got, row.ticks)
				}
				if got := log.LinesWith(repairWarning); len(got) != row.warnings {
					t.Errorf("got warnings %q, want %d", got, row.warnings)
				}
			})
		})
	}
}

func TestDamagedClockScheduleStaysPaused(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
		job := recipes.NewCron(s, "/cron/paused", nil) // both of its znodes are damaged
		damaged, _, err := s.Get(ctx, "/cron/paused/cron-control")
		must(t, err)
		ticks, stop := recordTicks(t, ctx, s, job.Path, recipes.Every(time.Hour))
		defer stop()
		time.Sleep(5 * time.Second)
		skipAhead(t, ctx, c, s, time.Hour)
		time.Sleep(2 * time.Minute)
		st, err := job.Status(ctx)
		must(t, err)
		if !st.Paused || !st.Last.IsZero() || st.Succeeded.Year() != 2000 || ticks() != "" {
			t.Fatalf("got status %+v and ticks %q, want a repaired job that is paused", st, ticks())
		}

		// During a rolling upgrade, the damaged member may be the one to resume the job.
		resumed := strings.Replace(string(damaged), `"paused":true,`, "", 1)
		_, err = s.Set(ctx, "/cron/paused/cron-control", []byte(resumed), zk.AnyVersion)
		must(t, err)
		time.Sleep(5 * time.Second)
		skipAhead(t, ctx, c, s, time.Hour)
		time.Sleep(2 * time.Minute)
		if got := ticks(); got != "02:00" {
			t.Errorf("got ticks %q after resuming, want 02:00", got)
		}
	})
}

func TestDamagedClockSparesDistantTick(t *testing.T) {
	var log logged
	onDamagedTree(t, logTo(&log), func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session) {
		only := time.Date(2262, 6, 1, 0, 0, 0, 0, time.UTC) // stored by the healthy member
		_, stop := recordTicks(t, ctx, s, "/cron/distant", singleTick(only))
		defer stop()
		time.Sleep(5 * time.Second)
		st, err := recipes.NewCron(s, "/cron/distant", nil).Status(ctx)
		must(t, err)
		if !st.Next.Equal(only) || log.Has(repairWarning) {
			t.Errorf("got next tick %v and warnings %q, want %v and none", st.Next, log.LinesWith(repairWarning), only)
		}
	})
}

// Both rates allow one event per hour, with a burst of ten, and have two events
// reserved. The damaged member took both events of the first rate. In the second
// rate, its client took one event, and the healthy member waited for the other.
func TestDamagedClockRatesRecover(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
		for _, step := range []struct {
			skip time.Duration
			want []bool
		}{
			{2*time.Hour + 58*time.Minute, []bool{false}},
			{2 * time.Minute, []bool{true, false}},
			{2 * time.Hour, []bool{true, true, false}},
		} {
			skipAhead(t, ctx, c, s, step.skip)
			for _, path := range []string{"/rate/taken", "/rate/waited"} {
				for i, want := range step.want {
					got, err := recipes.NewRate(s, path, 10, 10*time.Hour).Take(ctx, 1)
					must(t, err)
					if got != want {
						t.Fatalf("Take %d of %s at %v: got %v, want %v", i, path, s.Now().UTC(), got, want)
					}
				}
			}
		}
	})
}

// During a rolling upgrade, the damaged member overwrites every repair.
func TestDamagedClockRateKeepsOverwrittenReservations(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session) {
		damaged, _, err := s.Get(ctx, "/rate/taken")
		must(t, err)
		rate := recipes.NewRate(s, "/rate/taken", 10, 10*time.Hour)
		waiting, cancel := context.WithCancel(context.WithoutCancel(ctx))
		time.AfterFunc(5*time.Second, cancel)
		wants(t, rate.Wait(waiting, 100), context.Canceled)
		_, err = s.Set(ctx, rate.Path, damaged, zk.AnyVersion)
		must(t, err)
		got, err := rate.Allow(ctx, 1)
		must(t, err)
		if got.RetryAfter.Round(time.Hour) != 103*time.Hour {
			t.Errorf("got %+v, want to retry after the 102 reserved hours and one more", got)
		}
	})
}

// The damaged member and its client each took a lease for an hour. Advance does
// not age the leases' znodes, so they stay as they would with Config.RefuseTTL.
func TestDamagedClockLeasesEndOnTime(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
		_, st, err := s.Get(ctx, "/lease/member/lease_holder")
		must(t, err)
		holdersStop := st.Mtime.Add(time.Hour + 2*time.Second) // when their Helds ended
		skipAhead(t, ctx, c, s, holdersStop.Sub(s.Now())-time.Second)
		paths := []string{"/lease/member", "/lease/client"}
		for _, path := range paths {
			_, err := recipes.NewTimedLease(s, path, "new", time.Second).Try(ctx)
			wants(t, err, recipes.ErrNotAcquired)
		}
		time.Sleep(5 * time.Second)
		for _, path := range paths {
			held, err := recipes.NewTimedLease(s, path, "new", time.Second).Try(ctx)
			must(t, err)
			must(t, held.Release(ctx))
		}
	})
}

// A clock that is itself centuries ahead, like that of the damaged member's
// client, would find every repaired period to be over.
func TestDamagedClockRepairsNothingItself(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
		skipAhead(t, ctx, c, s, 200*365*24*time.Hour)
		if ok, err := recipes.NewRate(s, "/rate/taken", 10, 10*time.Hour).Take(ctx, 1); ok || err != nil {
			t.Errorf("Take: got %v, %v, want false", ok, err)
		}
	})
}

func TestDamagedClockSparesLongPeriods(t *testing.T) {
	const year = 365 * 24 * time.Hour
	toDamagedClock := time.Unix(0, math.MaxInt64).Sub(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	for name, row := range map[string]struct{ first, second time.Duration }{
		"ends earlier":           {200 * year, time.Second},
		"ends later":             {toDamagedClock + 2*year, time.Second},
		"is the longest":         {math.MaxInt64, time.Second},
		"ends at the same point": {toDamagedClock, toDamagedClock},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, err := source(ctx, c.Member(0)).Session(ctx)
				must(t, err)
				held, err := recipes.NewTimedLease(s, "/lease", "first", row.first).Try(ctx)
				must(t, err)
				defer held.Release(ctx)
				must(t, recipes.NewRate(s, "/rate", 1, row.first).Wait(ctx, 1))
				skipAhead(t, ctx, c, s, 50*year)
				_, err = recipes.NewTimedLease(s, "/lease", "second", row.second).Try(ctx)
				wants(t, err, recipes.ErrNotAcquired)
				if ok, err := recipes.NewRate(s, "/rate", 1, row.second).Take(ctx, 1); ok || err != nil {
					t.Errorf("Take: got %v, %v, want false", ok, err)
				}
			})
		})
	}
}

// The damaged member noticed that a holder with a Grace of a minute was gone.
func TestDamagedClockGraceRestarts(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session) {
		began := time.Now()
		held, err := recipes.NewLock(s, "/lock").Acquire(ctx)
		must(t, err)
		must(t, held.Release(ctx))
		if got := time.Since(began); got.Truncate(10*time.Second) != time.Minute {
			t.Errorf("waited for %v, want a minute", got)
		}
	})
}

// The damaged member delayed three jobs, and the healthy member three more.
func TestDamagedClockJobsStayUntilRunNow(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
		skipAhead(t, ctx, c, s, 2*time.Hour) // past the damaged member's hold of a tenant
		q := recipes.NewQueue[string](s, "/jobs")
		wantJobs := func(want ...string) {
			t.Helper()
			taking, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			var got []string
			for job, err := q.Take(taking); err == nil; job, err = q.Take(taking) {
				got = append(got, job)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Fatalf("got jobs %q, want %q", got, want)
			}
		}
		wantJobs("plain")
		var names []string
		for job, err := range q.JobsByStatus(ctx, recipes.JobDelayed, "") {
			must(t, err)
			if year := job.Due.UTC().Year(); year == 2262 || year == 2263 {
				names = append(names, job.Name)
			}
		}
		_, err := q.RunJobsNow(ctx, recipes.JobDelayed, names...)
		must(t, err)
		wantJobs("in a year", "soon", "waiting")
	})
}

// The damaged member postponed a job that it could not decode. Such a job becomes
// a dead letter only an hour after the time that its history records.
func TestDamagedClockPostponementRestarts(t *testing.T) {
	onDamagedTree(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session) {
		q := recipes.NewQueue[int](s, "/undecodable")
		_, err := q.RunNow(ctx, recipes.JobDelayed)
		must(t, err)
		working, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err = q.Work(working, 1, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error { return nil })
		wants(t, err, context.DeadlineExceeded)
		data, _, err := s.Get(ctx, "/undecodable/job-history/postponed/job-0000000000")
		must(t, err)
		var history struct{ Undecodable struct{ Count, Since int64 } }
		must(t, json.Unmarshal(data, &history))
		if got := history.Undecodable; got.Count < 2 || s.Now().Sub(time.UnixMilli(got.Since)).Abs() > time.Minute {
			t.Errorf("got history %s, want further postponements since %d or shortly before", data, s.Now().UnixMilli())
		}
	})
}
