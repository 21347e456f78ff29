// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"fmt"
	"time"
)

// Schedule says when a Cron job is due. [Every] and [Daily] return one, and so
// does ParseStandard of github.com/robfig/cron/v3, for cron expressions. If it
// has a String method, CronStatus shows its result.
type Schedule interface {
	// Next returns the first tick after t, or the zero time if there is none. t is
	// in the job's time zone. Next is called with any time, in any order, and must
	// give the same answer on every instance.
	Next(t time.Time) time.Time
}

// Every returns a schedule that ticks at each multiple of d, as time.Truncate
// counts them: Every(time.Hour) ticks at each full hour of UTC, whatever the
// job's time zone is. Cron.Run refuses a d that is not positive.
func Every(d time.Duration) Schedule { return every(d) }

type every time.Duration

func (e every) Next(t time.Time) time.Time { return t.Truncate(time.Duration(e)).Add(time.Duration(e)) }
func (e every) String() string             { return "every " + time.Duration(e).String() }

// Daily returns a schedule that ticks once a day, at that time in the job's
// time zone. Cron.Run refuses a time outside 00:00 to 23:59.
func Daily(hour, minute int) Schedule { return daily{hour, minute} }

type daily struct{ hour, minute int }

func (d daily) Next(t time.Time) time.Time {
	year, month, day := t.Date()
	for i := range 4 { // daylight saving may skip that time on one of the days
		next := time.Date(year, month, day+i, d.hour, d.minute, 0, 0, t.Location())
		if next.After(t) && next.Hour() == d.hour && next.Minute() == d.minute {
			return next
		}
	}
	return t // there is no such time of day
}

func (d daily) String() string { return fmt.Sprintf("daily at %02d:%02d", d.hour, d.minute) }

// calendar is a Schedule in a time zone, corrected for daylight saving. A
// schedule that only matches the wall clock would lose the ticks of the hour
// that is skipped, and have those of the repeated hour twice.
type calendar struct {
	schedule Schedule
	zone     *time.Location
	stuckAt  time.Time // not zero once the schedule has failed to advance from it
}

// ask returns the schedule's own next tick after t in zone. An answer that is
// not after t ends the schedule, so that no loop spins on it.
func (c *calendar) ask(t time.Time, zone *time.Location) time.Time {
	next := c.schedule.Next(t.In(zone))
	if next.IsZero() {
		return time.Time{}
	}
	if !next.After(t) {
		c.stuckAt = t
		return time.Time{}
	}
	return next.In(c.zone)
}

// next returns the first tick after t, or the zero time.
func (c *calendar) next(t time.Time) time.Time {
	next := c.ask(t, c.zone)
	for !next.IsZero() && c.repeats(next) {
		next = c.ask(next, c.zone)
	}
	// A gap that began before t can still have a tick after t.
	for at := t.Add(-24 * time.Hour).In(c.zone); ; {
		_, change := at.ZoneBounds()
		if change.IsZero() || change.After(next) {
			return next
		}
		if !change.After(at) { // ZoneBounds can do that on the last day of a leap year
			change = at.Add(24 * time.Hour)
		} else if tick := c.inGap(t, change); !tick.IsZero() && tick.Before(next) {
			return tick
		}
		at = change
	}
}

// shiftAt returns by how much the clocks go forward at change, and their offset
// before it.
func shiftAt(change time.Time) (shift time.Duration, before int) {
	_, before = change.Add(-1).Zone()
	_, after := change.Zone()
	return time.Duration(after-before) * time.Second, before
}

// inGap returns the first tick after t whose time of day the clocks skip at
// change, or the zero time. It is due when it would have been without the
// change: 02:30 becomes 03:30.
func (c *calendar) inGap(t, change time.Time) time.Time {
	shift, offset := shiftAt(change)
	if shift <= 0 {
		return time.Time{}
	}
	if t.Before(change) {
		t = change.Add(-1)
	}
	if tick := c.ask(t, time.FixedZone("", offset)); tick.Before(change.Add(shift)) {
		return tick
	}
	return time.Time{}
}

// repeats reports whether tick is the second one at its time of day, because
// the clocks went back. That does not count for a schedule that also ticks in
// the hours before and after: it means an interval, and should not pause.
func (c *calendar) repeats(tick time.Time) bool {
	change, _ := tick.ZoneBounds()
	if change.IsZero() {
		return false
	}
	shift, _ := shiftAt(change)
	back := -shift
	if !tick.Before(change.Add(back)) {
		return false
	}
	ticksIn := func(from time.Time, d time.Duration) bool {
		next := c.ask(from.Add(-1), c.zone)
		return !next.IsZero() && next.Before(from.Add(d))
	}
	hourly := ticksIn(change.Add(-back-time.Hour), time.Hour) && ticksIn(change.Add(back), time.Hour)
	return !hourly && ticksIn(tick.Add(-back), 1)
}

// maxCountedTicks bounds the ticks that through visits one by one, so that a
// long outage of a frequent job costs little.
const maxCountedTicks = 10_000

// through returns the last tick that is not after limit, and the number of
// ticks from first to that one, up to maxCountedTicks. first is a tick that is
// not after limit.
func (c *calendar) through(first, limit time.Time) (last time.Time, n int64) {
	within := func(tick time.Time) bool { return !tick.IsZero() && !tick.After(limit) }
	last, n = first, 1
	for end := limit; ; { // no tick lies between end and limit
		next := c.next(last)
		if !within(next) {
			return last, n
		}
		last = next
		if n < maxCountedTicks {
			n++
			continue
		}
		middle := last.Add(max(end.Sub(last), 0) / 2)
		if next = c.next(middle); within(next) {
			last = next
		} else {
			end = middle
		}
	}
}
