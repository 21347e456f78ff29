// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"archive/zip"
	"errors"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

// wallClock ticks at each minute whose time of day matches, as a cron
// expression does. It knows nothing of daylight saving.
type wallClock func(hour, minute int) bool

func (w wallClock) Next(t time.Time) time.Time {
	for t = t.Truncate(time.Minute).Add(time.Minute); !w(t.Hour(), t.Minute()); {
		t = t.Add(time.Minute)
	}
	return t
}

// delay ticks a fixed time after whatever it is given.
type delay time.Duration

func (d delay) Next(t time.Time) time.Time { return t.Add(time.Duration(d)) }

func loadZone(t *testing.T, name string) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

func TestCalendarDaylightSaving(t *testing.T) {
	at := func(hour int, minutes ...int) wallClock {
		return func(h, m int) bool { return (hour < 0 || h == hour) && slices.Contains(minutes, m) }
	}
	const berlin, newYork = "Europe/Berlin", "America/New_York"
	for _, c := range []struct {
		name, zone string
		schedule   Schedule
		from       string
		want       []string
	}{
		{"gap", berlin, at(2, 30), "2027-03-27 12:00", []string{"28 03:30 +0200", "29 02:30 +0200"}},
		{"gap, Daily", newYork, Daily(2, 30), "2027-03-13 12:00", []string{"14 03:30 -0400", "15 02:30 -0400"}},
		{"two in the gap", berlin, at(2, 0, 45), "2027-03-27 12:00", []string{"28 03:00 +0200", "28 03:45 +0200", "29 02:00 +0200"}},
		{"after the gap", berlin, at(3, 30), "2027-03-27 12:00", []string{"28 03:30 +0200", "29 03:30 +0200"}},
		{"hourly over the gap", berlin, at(-1, 30), "2027-03-28 01:00", []string{"28 01:30 +0100", "28 03:30 +0200", "28 04:30 +0200"}},
		{"gap at midnight", "America/Sao_Paulo", Daily(0, 0), "2018-11-03 12:00", []string{"04 01:00 -0200", "05 00:00 -0200"}},
		{"gap of half an hour", "Australia/Lord_Howe", at(2, 15), "2027-10-02 12:00", []string{"03 02:45 +1100", "04 02:15 +1100"}},
		{"repeat", berlin, at(2, 30), "2027-10-30 12:00", []string{"31 02:30 +0200", "01 02:30 +0100"}},
		{"repeat, Daily", newYork, Daily(1, 30), "2027-11-06 12:00", []string{"07 01:30 -0400", "08 01:30 -0500"}},
		{"two in the repeat", berlin, at(2, 0, 45), "2027-10-30 12:00", []string{"31 02:00 +0200", "31 02:45 +0200", "01 02:00 +0100"}},
		{"hourly over the repeat", berlin, at(-1, 30), "2027-10-31 01:45", []string{"31 02:30 +0200", "31 02:30 +0100", "31 03:30 +0100"}},
		{"Every over the repeat", berlin, Every(time.Hour), "2027-10-31 01:45", []string{"31 02:00 +0200", "31 02:00 +0100", "31 03:00 +0100"}},
		{"Every over two repeated hours", "Antarctica/Troll", Every(2 * time.Hour), "2027-10-31 00:30", []string{"31 02:00 +0200", "31 02:00 +0000"}},
		{"a delay into the repeat", berlin, delay(24 * time.Hour), "2027-10-30 03:30", []string{"31 02:30 +0100", "01 02:30 +0100"}},
		{"a delay over the gap", berlin, delay(24 * time.Hour), "2027-03-27 12:00", []string{"28 13:00 +0200"}},
		{"end of a leap year", berlin, Daily(12, 0), "2040-12-30 13:00", []string{"31 12:00 +0100", "01 12:00 +0100", "02 12:00 +0100"}},
	} {
		zone := loadZone(t, c.zone)
		tick, err := time.ParseInLocation("2006-01-02 15:04", c.from, zone)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for range c.want {
			if tick, err = NextTick(c.schedule, tick.UTC(), zone); err != nil {
				t.Fatal(err)
			}
			got = append(got, tick.Format("02 15:04 -0700"))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestNextTickDefaultsToUTC(t *testing.T) {
	after := time.Date(2027, 7, 1, 3, 0, 0, 0, loadZone(t, "Europe/Berlin"))
	tick, err := NextTick(Daily(2, 30), after, nil)
	if got, want := tick.Format(time.RFC3339), "2027-07-01T02:30:00Z"; got != want || err != nil {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

// never is a schedule without any tick.
type never struct{}

func (never) Next(time.Time) time.Time { return time.Time{} }

// A zero time without an error would make a job's successor due immediately.
func TestNextTickFailsIfThereIsNone(t *testing.T) {
	after := time.Date(2027, 7, 1, 3, 0, 0, 0, time.UTC)
	for _, zone := range []*time.Location{nil, loadZone(t, "Europe/Berlin")} {
		for _, schedule := range []Schedule{nil, Daily(24, 0), Daily(2, -1), Every(0), Every(-time.Hour), never{}} {
			if tick, err := NextTick(schedule, after, zone); !errors.Is(err, zk.ErrBadArguments) {
				t.Errorf("%v in %v: got %v, %v, want ErrBadArguments", schedule, zone, tick, err)
			}
		}
	}
}

// Daily has one tick on each day of a year, at any time of night.
func TestCalendarOnceADay(t *testing.T) {
	for _, name := range []string{"UTC", "Europe/Berlin", "America/New_York", "America/Havana", "Australia/Lord_Howe"} {
		zone := loadZone(t, name)
		for minute := 0; minute < 4*60; minute += 15 {
			ticks := calendar{schedule: Daily(minute/60, minute%60), zone: zone}
			tick := time.Date(2027, 1, 1, 0, 0, 0, -1, zone)
			for day := 1; day <= 365; day++ {
				tick = ticks.next(tick)
				if tick.YearDay() != day {
					t.Fatalf("%v in %s: tick %d is at %v, want that day of the year", ticks.schedule, name, day, tick)
				}
			}
		}
	}
}

// counting counts the calls of Next.
type counting struct {
	Schedule
	calls int
}

func (c *counting) Next(t time.Time) time.Time { c.calls++; return c.Schedule.Next(t) }

// The newest missed tick is found without visiting all.
func TestCalendarLongOutage(t *testing.T) {
	first := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, missed := range []int64{1, 2, maxCountedTicks, maxCountedTicks + 1, maxCountedTicks + 2, 1e9} {
		schedule := &counting{Schedule: Every(time.Second)}
		want := first.Add(time.Duration(missed-1) * time.Second)
		last, n := (&calendar{schedule: schedule, zone: time.UTC}).through(first, want.Add(time.Second-1))
		if !last.Equal(want) || n != min(missed, maxCountedTicks) || schedule.calls > maxCountedTicks+100 {
			t.Errorf("%d missed: %v, %d counted, %d calls, want %v, %d and at most %d", missed, last, n, schedule.calls, want, min(missed, maxCountedTicks), maxCountedTicks+100)
		}
	}
}

// quarter divides every offset that a zone has had in this century.
const quarter = 15 * time.Minute

// expression is a cron expression whose ticks are on quarters of an hour. Like
// the usual parsers it finds the day first, by going from midnight to midnight,
// and then the time. That fails on a day without a midnight.
type expression struct {
	weekday time.Weekday // or anyDay
	at      func(hour, minute int) bool
}

const anyDay time.Weekday = -1

func (e expression) onDay(t time.Time) bool   { return e.weekday == anyDay || e.weekday == t.Weekday() }
func (e expression) matches(t time.Time) bool { return e.onDay(t) && e.at(t.Hour(), t.Minute()) }

func (e expression) Next(t time.Time) time.Time {
	for t = t.Truncate(quarter).Add(quarter); !e.matches(t); {
		if e.onDay(t) {
			t = t.Add(quarter)
			continue
		}
		day := time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, t.Location())
		for !e.onDay(day) || !day.After(t) {
			day = day.AddDate(0, 0, 1)
		}
		t = day
	}
	return t
}

// clockChanges returns the moments at which the clocks of any zone change in
// those years, each in its zone. Of changes that are alike it returns one.
func clockChanges(t *testing.T, firstYear, lastYear int) (changes []time.Time) {
	root, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	zones, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer zones.Close()
	seen := map[[3]int64]bool{}
	for _, file := range zones.File {
		data, err := fs.ReadFile(zones, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		zone, err := time.LoadLocationFromTZData(file.Name, data)
		if err != nil {
			t.Fatal(err)
		}
		for day := time.Date(firstYear, 1, 1, 12, 0, 0, 0, zone); day.Year() <= lastYear; {
			_, before := day.Zone()
			_, change := day.ZoneBounds()
			if change.IsZero() || change.Year() > lastYear {
				break
			}
			_, after := change.Zone()
			if key := [3]int64{change.Unix(), int64(before), int64(after)}; before != after && !seen[key] {
				seen[key], changes = true, append(changes, change)
			}
			day = slices.MaxFunc([]time.Time{change, day.Add(24 * time.Hour)}, time.Time.Compare)
		}
	}
	return changes
}

// ticksAround returns the ticks that e must have within span of a change. It
// reads the wall clock quarter by quarter.
func ticksAround(e expression, hourly bool, change time.Time, span time.Duration) (ticks []time.Time) {
	_, offset := change.Add(-1).Zone()
	old := time.FixedZone("", offset)
	wall := func(t time.Time) time.Time {
		_, offset := t.Zone()
		return t.UTC().Add(time.Duration(offset) * time.Second)
	}
	for at := change.Add(quarter - span).Truncate(quarter); at.Before(change.Add(span)); at = at.Add(quarter) {
		changed := !at.Before(change)
		repeated := changed && wall(at).Before(wall(change.In(old)))
		skipped := changed && wall(at.In(old)).Before(wall(change))
		if e.matches(at) && (hourly || !repeated) || skipped && e.matches(at.In(old)) {
			ticks = append(ticks, at)
		}
	}
	return ticks
}

// Around every change of the clocks in every zone, no tick is lost or doubled,
// from whichever moment the calendar is asked.
func TestCalendarInEveryZone(t *testing.T) {
	testsize.SkipByDefault(t, "it loads every time zone")
	const span = 36 * time.Hour
	changes := clockChanges(t, testsize.Pick(2027, 2022), 2027)
	if len(changes) < 40 {
		t.Fatalf("only %d changes, want at least 40", len(changes))
	}
	for _, change := range changes {
		check := func(s Schedule, what any, want []time.Time) {
			ticks, from := calendar{schedule: s, zone: change.Location()}, change.Add(-span)
			for _, tick := range want {
				starts := []time.Time{from, tick.Add(-1)}
				if change.After(from) && change.Before(tick) {
					starts = append(starts, change.Add(-1), change)
				}
				for _, start := range starts {
					if got := ticks.next(start); !got.Equal(tick) {
						t.Fatalf("%v in %v: after %v comes %v, want %v", what, ticks.zone, start, got, tick)
					}
				}
				from = tick
			}
			if got := ticks.next(from); got.Before(change.Add(span)) {
				t.Fatalf("%v in %v: an extra tick at %v", what, ticks.zone, got)
			}
		}
		for _, shift := range []time.Duration{-time.Hour, -quarter, 0, quarter, time.Hour, 9 * time.Hour} {
			_, offset := change.Add(-1).Zone()
			wall := change.Add(shift).Truncate(quarter).In(time.FixedZone("", offset))
			at := func(hour, minute int) bool { return hour == wall.Hour() && minute == wall.Minute() }
			daily := Daily(wall.Hour(), wall.Minute())
			check(daily, daily, ticksAround(expression{anyDay, at}, false, change, span))
			for _, weekday := range []time.Weekday{anyDay, wall.Weekday(), (wall.Weekday() + 1) % 7} {
				e := expression{weekday, at}
				check(e, []any{daily, weekday}, ticksAround(e, false, change, span))
			}
		}
		hourly := expression{anyDay, func(_, minute int) bool { return minute == 45 }}
		check(hourly, "hourly", ticksAround(hourly, true, change, span))
	}
}
