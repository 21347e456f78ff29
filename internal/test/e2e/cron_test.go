// SPDX-License-Identifier: Apache-2.0

package e2e

import (
	"context"
	"log/slog"
	"reflect"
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

// The status has an expression that means what the parsed one does.
func TestCronStatusShowsExpression(t *testing.T) {
	parser := cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)
	cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for expression, want := range map[string]string{
			"*/15 9-17 * * MON-FRI":        "*/15 9-17 * * 1-5",
			"0,30 0,13 1,15 JAN ?":         "*/30 0,13 1,15 1 *",
			"5/20 1-3,7 */2 */3 0-6":       "5,25,45 1-3,7 */2 */3 0-6",
			"*/10 59 23 31 12 *":           "*/10 59 23 31 12 *",
			"CRON_TZ=Asia/Tokyo 0 9 * * *": "CRON_TZ=Asia/Tokyo 0 9 * * *",
			"@weekly":                      "0 0 * * 0",
			"@every 90m":                   "@every 1h30m0s",
		} {
			schedule, err := parser.Parse(expression)
			if err != nil {
				t.Fatal(err)
			}
			job := recipes.NewCron(c.Member(0), "/job", schedule)
			running, stop := context.WithTimeout(ctx, time.Second)
			job.Run(running, func(context.Context, *recipes.Tick) error { return nil })
			stop()
			if st, err := job.Status(ctx); st.Schedule != want || err != nil {
				t.Errorf("%s: got %q, %v, want %q", expression, st.Schedule, err, want)
			}
			if again, err := parser.Parse(want); err != nil || !reflect.DeepEqual(again, schedule) {
				t.Errorf("%s is parsed as %v, %v, want %v", want, again, err, schedule)
			}
		}
	})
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
