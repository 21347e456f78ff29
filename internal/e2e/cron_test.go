// SPDX-License-Identifier: Apache-2.0

package e2e

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"
	_ "time/tzdata" // the host may have no zones

	"github.com/robfig/cron/v3"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// robfig/cron expressions can drive a Cron. By itself that parser skips 02:30
// in spring, and returns it twice in autumn.
func TestCronExpressionsSurviveDaylightSaving(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, expression, from string
		want                   []string
	}{
		{"spring", "30 2 * * *", "2027-03-27 00:00", []string{"27 02:30 CET", "28 03:30 CEST", "29 02:30 CEST"}},
		{"autumn", "30 2 * * *", "2027-10-30 00:00", []string{"30 02:30 CEST", "31 02:30 CEST", "01 02:30 CET"}},
		{"hourly in autumn", "@hourly", "2027-10-31 01:10", []string{"31 02:00 CEST", "31 02:00 CET", "31 03:00 CET"}},
		{"weekdays", "0 9 * * MON-FRI", "2027-03-26 00:00", []string{"26 09:00 CET", "29 09:00 CEST"}},
		{"a zone of its own", "CRON_TZ=Asia/Tokyo 0 9 * * *", "2027-03-27 12:00", []string{"28 01:00 CET", "29 02:00 CEST"}},
		{"an interval", "@every 24h", "2027-03-26 12:00", []string{"27 12:00 CET", "28 13:00 CEST"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			schedule, err := cron.ParseStandard(c.expression)
			if err != nil {
				t.Fatal(err)
			}
			from, err := time.ParseInLocation("2006-01-02 15:04", c.from, berlin)
			if err != nil {
				t.Fatal(err)
			}
			if got := firstTicks(t, schedule, from, len(c.want)); !slices.Equal(got, c.want) {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// firstTicks starts a job at from, in its zone, skips four days, and returns
// the first n ticks that the job catches up on.
func firstTicks(t *testing.T, schedule recipes.Schedule, from time.Time, n int) (ticks []string) {
	cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if err := c.Advance(ctx, time.Until(from)); err != nil {
			t.Fatal(err)
		}
		job := recipes.NewCron(c.Member(0), "/job", schedule)
		job.Location, job.CatchUp = from.Location(), true
		running, stop := context.WithCancel(ctx)
		defer stop()
		done := make(chan error, 1)
		go func() {
			done <- job.Run(running, func(_ context.Context, tick *recipes.Tick) error {
				ticks = append(ticks, tick.Time.Format("02 15:04 MST"))
				if len(ticks) == n {
					stop()
				}
				return nil
			})
		}()
		time.Sleep(time.Second) // simulated: until it is elected
		if err := c.Advance(ctx, 4*24*time.Hour); err != nil {
			t.Fatal(err)
		}
		if err := <-done; !recipes.Ended(running, err) {
			t.Error(err)
		}
	})
	return ticks
}
