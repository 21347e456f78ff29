// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"fmt"
	"time"

	"github.com/zk/zk/recipes/internal/fault"
)

// Schedule determines when a Cron job is due. Use [Every] or [Daily] for simple
// schedules. For cron expressions, use ParseStandard from
// github.com/robfig/cron/v3, whose result implements Schedule.
//
// [CronStatus] includes a description of all of these schedules. To have your
// own implementation described there, give it a String method.
//
// To compute a tick yourself, call [NextTick] rather than the Next method, which
// does not adjust for daylight saving time.
type Schedule interface {
	// Next returns the first tick after t, or the zero time if there is none.
	//
	// Next does not need to handle daylight saving time, because t is always in
	// a fixed-offset zone, with one of the offsets of the job's time zone. Next
	// may be called with any times in any order, and must return the same
	// results on every instance.
	Next(t time.Time) time.Time
}

// Every returns a schedule that ticks at each multiple of d, aligned in the
// same way as by time.Truncate. For example, Every(time.Hour) ticks at each
// full hour of UTC, regardless of the job's time zone. If d is not positive,
// [Cron.Run] returns an error.
func Every(d time.Duration) Schedule { return every(d) }

type every time.Duration

func (e every) Next(t time.Time) time.Time { return t.Truncate(time.Duration(e)).Add(time.Duration(e)) }
func (e every) String() string             { return "every " + time.Duration(e).String() }

// Daily returns a schedule that ticks once a day, at the given time in the
// job's time zone. If the time is not between 00:00 and 23:59, [Cron.Run]
// returns an error.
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
	return t // the hour or the minute is out of range
}

func (d daily) String() string { return fmt.Sprintf("daily at %02d:%02d", d.hour, d.minute) }

// NextTick returns the first tick of a schedule that is later than after. It
// evaluates the schedule in the given time zone, or in UTC if zone is nil, and
// returns a time in that zone. Use it for a job in a [Queue] that enqueues its
// own successor.
//
// NextTick adjusts for daylight saving time in the same way as a [Cron] (see
// [Cron.Location]). For example, Daily(2, 30) ticks at 03:30 on the day when
// the clocks skip 02:30, and only once on the day when they repeat it.
//
// NextTick fails with [zk.ErrBadArguments] if the schedule is nil, is invalid
// like Daily(25, 0), or has no further tick.
func NextTick(schedule Schedule, after time.Time, zone *time.Location) (time.Time, error) {
	if schedule == nil {
		return time.Time{}, fault.BadArgument("next tick", "", "nil Schedule")
	}
	ticks := calendar{schedule: schedule, zone: cmp.Or(zone, time.UTC)}
	tick := ticks.next(after)
	if err := ticks.check("next tick", ""); err != nil {
		return time.Time{}, err
	}
	if tick.IsZero() {
		return time.Time{}, fault.BadArgument("next tick", "", fmt.Sprintf("the schedule has no tick after %v", after))
	}
	return tick, nil
}

// calendar evaluates a Schedule in a time zone, and corrects it for daylight
// saving time.
//
// Libraries for cron expressions make mistakes when the clocks change: they
// miss the ticks in a skipped hour, or even a whole day if the skipped hour is
// at midnight. calendar avoids this by dividing time into periods in which the
// zone's UTC offset is constant. It queries the schedule for one period at a
// time, using a fixed-offset zone.
type calendar struct {
	schedule Schedule
	zone     *time.Location
	stuckAt  time.Time // if not zero, a time for which the schedule's Next did not advance
}

// check returns zk.ErrBadArguments if the schedule has turned out to be invalid.
func (c *calendar) check(op, path string) error {
	if c.stuckAt.IsZero() {
		return nil
	}
	return fault.BadArgument(op, path, fmt.Sprintf("invalid schedule: Next(%v) is not after that time", c.stuckAt))
}

// maxShift is the largest amount by which a time zone's clocks can change at
// once.
const maxShift = 24 * time.Hour

// ask returns the schedule's next tick after t, evaluated in a zone with the
// given fixed UTC offset. If the schedule returns a time that is not after t,
// ask records that in c.stuckAt and returns the zero time, so that callers do
// not loop forever.
func (c *calendar) ask(t time.Time, offset int) time.Time {
	next := c.schedule.Next(t.In(time.FixedZone("", offset)))
	if next.IsZero() {
		return time.Time{}
	}
	if !next.After(t) {
		c.stuckAt = t
		return time.Time{}
	}
	return next.In(c.zone)
}

// next returns the first tick after t, or the zero time if there is none.
//
// The search divides time into periods in which the zone has a constant UTC
// offset. If the clocks go forward at the end of a period, the period is
// extended by the skipped time. For example, a skipped tick at 02:30 is due
// when it would have been without the change, which is 03:30 on the new clock.
// An extended period overlaps the next period, so a period that ended before t
// can still have a tick after t.
func (c *calendar) next(t time.Time) (first time.Time) {
	if _, ok := c.schedule.(every); ok { // Every ignores the time zone, so it needs no correction
		return c.ask(t, 0)
	}
	for start := t.Add(-maxShift).In(c.zone); first.IsZero() || start.Before(first); {
		_, end := start.ZoneBounds()
		if !end.IsZero() && !end.After(start) { // ZoneBounds can return such an end on the last day of a leap year
			end = start.Add(24 * time.Hour)
		}
		endless, limit := end.IsZero(), end.Add(max(shiftAt(end), 0))
		if endless || limit.After(t) {
			tick := c.firstSince(start, t)
			if !tick.IsZero() && (endless || tick.Before(limit)) && (first.IsZero() || tick.Before(first)) {
				first = tick
			}
			if endless || tick.IsZero() && end.After(t) {
				break
			}
		}
		start = end
	}
	return first
}

// firstSince returns the first tick that is after t and not before start,
// assuming that the zone keeps the UTC offset that it has at start.
func (c *calendar) firstSince(start, t time.Time) time.Time {
	_, offset := start.Zone()
	// Ask for the tick after t first, and fall back to start only if that tick
	// is before start. The two can give different ticks, because a schedule may
	// compute its next tick as a fixed delay after the time that it is given.
	tick := c.ask(t, offset)
	if !tick.IsZero() && tick.Before(start) {
		tick = c.ask(start.Add(-1), offset)
	}
	for !tick.IsZero() && c.repeats(tick, start) {
		tick = c.ask(tick, offset)
	}
	return tick
}

// shiftAt returns how far the clocks go forward at the given instant. The
// result is negative if they go back.
func shiftAt(change time.Time) time.Duration {
	_, before := change.Add(-1).Zone()
	_, after := change.Zone()
	return time.Duration(after-before) * time.Second
}

// repeats reports whether tick should be dropped as a duplicate. change is the
// instant at which the zone's UTC offset last changed. A tick is a duplicate if
// the clocks went back at that instant, and the schedule had already ticked at
// the same time of day before they did.
//
// Some schedules, such as an hourly one, describe an interval rather than a
// time of day. They should keep ticking when the clocks go back, so none of
// their ticks is a duplicate. A schedule is treated this way if it ticks both
// in the hour before the repeated period and in the hour after it.
func (c *calendar) repeats(tick, change time.Time) bool {
	back := -shiftAt(change)
	if !tick.Before(change.Add(back)) {
		return false
	}
	ticksIn := func(from time.Time, d time.Duration) bool {
		_, offset := from.Zone()
		next := c.ask(from.Add(-1), offset)
		return !next.IsZero() && next.Before(from.Add(d))
	}
	hourly := ticksIn(change.Add(-back-time.Hour), time.Hour) && ticksIn(change.Add(back), time.Hour)
	return !hourly && ticksIn(tick.Add(-back), 1)
}

// maxCountedTicks limits how many ticks calendar.through visits one by one, so
// that catching up after a long outage is cheap even for a frequent job.
const maxCountedTicks = 10_000

// through advances over the ticks in a range of time. The range begins at
// first, which must be a tick, and ends at limit, which must not be before
// first. Both ends are included. The results are the last tick in the range,
// and the number of ticks in the range.
//
// The count stops at maxCountedTicks. Beyond that, through finds the last tick
// by binary search.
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
		next = c.next(middle)
		if within(next) {
			last = next
		} else {
			end = middle
		}
	}
}
