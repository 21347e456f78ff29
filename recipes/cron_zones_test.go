// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"archive/zip"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/testsize"
)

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
// from whichever moment the calendar is asked (CRON-S4).
func TestCalendarInEveryZone(t *testing.T) {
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
