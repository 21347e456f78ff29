// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"math/bits"
	"time"
)

// Even a healthy instance has Provider.Threshold errors in every
// Provider.Window if it gets enough calls. These limits distinguish an instance
// that is really failing. An instance at which 5 % of the calls fail at random
// reaches them about once in a million calls.
const (
	failingInARow = 5
	failingOf64   = 14

	// amongFewOf64 replaces failingOf64 while only a few instances have errors.
	// A lower limit is enough then, because random errors would be spread over
	// all instances.
	amongFewOf64 = 4

	// silentAfter is the time without a success after which two errors in a row
	// mark an instance as failing. Errors that arrive slowly, such as timeouts,
	// then do not have to reach failingInARow.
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
// as failing. An instance that has never succeeded always does. amongFew means
// that there are other instances, and that only a few instances have had an
// error within Provider.Window.
func (r *results) noteError(amongFew bool) (failing bool) {
	r.failed = r.failed<<1 | 1
	inARow, of64 := bits.TrailingZeros64(^r.failed), bits.OnesCount64(r.failed)
	return r.succeeded.IsZero() || inARow >= failingInARow || of64 >= failingOf64 ||
		amongFew && of64 >= amongFewOf64 || inARow > 1 && time.Since(r.succeeded) >= silentAfter
}
