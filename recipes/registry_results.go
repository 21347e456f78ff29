// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"math/bits"
	"time"
)

// An instance counts as failing if too many of its calls have failed, either in
// a row or among the last 64. These constants are the limits. They are needed
// in addition to Provider.Threshold, because with enough calls even a healthy
// instance has Threshold errors in every Provider.Window. By contrast, an
// instance that fails 5 % of its calls at random reaches these limits only
// about once in a million calls.
const (
	failingInARow = 5
	failingOf64   = 14

	// amongFewOf64 replaces failingOf64 while only a few instances have errors.
	// A lower limit is enough then, because random errors would be spread over
	// all instances.
	amongFewOf64 = 4

	// silentAfter speeds up the detection of an instance whose errors arrive
	// slowly, as timeouts do. If an instance has had no successful call for
	// this long, two errors in a row are enough to mark it as failing, instead
	// of the usual failingInARow.
	silentAfter = 2 * time.Second
)

// results records the outcomes of the last 64 calls to an instance, and the
// time of its last success. The zero value describes an instance that has never
// succeeded.
type results struct {
	failed    uint64 // one bit for each call, set if it failed; the lowest bit is the newest call
	succeeded time.Time
}

func (r *results) noteSuccess() { r.failed, r.succeeded = r.failed<<1, time.Now() }

// noteError records a failed call, and reports whether the instance now counts
// as failing. An instance that has never had a successful call always counts as
// failing. amongFew means that there are other instances, and that only a few
// instances have had an error within Provider.Window.
func (r *results) noteError(amongFew bool) (failing bool) {
	r.failed = r.failed<<1 | 1
	inARow, of64 := bits.TrailingZeros64(^r.failed), bits.OnesCount64(r.failed)
	return r.succeeded.IsZero() || inARow >= failingInARow || of64 >= failingOf64 ||
		amongFew && of64 >= amongFewOf64 || inARow > 1 && time.Since(r.succeeded) >= silentAfter
}
