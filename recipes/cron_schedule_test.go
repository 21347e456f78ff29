// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"slices"
	"testing"
	"time"
	_ "time/tzdata" // the host may have no zones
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

// CRON-S4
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
		ticks := calendar{schedule: c.schedule, zone: loadZone(t, c.zone)}
		tick, err := time.ParseInLocation("2006-01-02 15:04", c.from, ticks.zone)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for range c.want {
			tick = ticks.next(tick)
			got = append(got, tick.Format("02 15:04 -0700"))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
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
