// SPDX-License-Identifier: Apache-2.0

package clock

import "time"

// In earlier releases, a member that was asked for the time before it had
// applied a log entry reported damagedClockMillis from then on, until it was
// restarted. Its Go clients reported that time or a slightly later one. The
// ensemble's timestamps were not affected, so a znode's Mtime reveals the times
// that a recipe has taken from such a clock.
const (
	damagedClockMillis = 9_223_372_036_854 // 2262-04-11T23:47:16.854Z
	lastDamagedYear    = 2263              // see RepairEnd
)

// DamagedTime reports whether a stored time came from the damaged clock. past
// must be a time that had already happened when it was stored, unlike a due
// time, which can legally be centuries away. written is the Mtime of the znode,
// and now is the time of the caller's session.
//
// The caller's own clock is damaged too if it is a Go client of a damaged
// member. It cannot repair anything, because a repaired time would seem to be
// long ago, so DamagedTime then reports false.
func DamagedTime(past, written, now time.Time) bool {
	limit := written.AddDate(100, 0, 0)
	return past.After(limit) && !now.After(limit)
}

// RepairEnd checks whether the stored end of a period, such as a lease, came
// from the damaged clock. If so, it returns when the period really ends, and
// true. The damaged clock stood still, so the distance from that clock to end is
// what was left of the period at the time written.
//
// Only the start of a period can prove the damage, and the start is not stored.
// RepairEnd derives it from length, which is how long the caller's own periods
// are. Another instance may use far longer periods, so end must also lie shortly
// after the damaged clock.
func RepairEnd(end time.Time, length time.Duration, written, now time.Time) (time.Time, bool) {
	left := end.Sub(time.UnixMilli(damagedClockMillis))
	if left < 0 || end.UTC().Year() > lastDamagedYear || !DamagedTime(end.Add(-length), written, now) {
		return time.Time{}, false
	}
	return written.Add(left), true
}
