// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"math/bits"
	"time"
)

// These limits on failed calls tell an instance that is really failing from a
// healthy one. Provider.Threshold alone cannot do that, because even a healthy
// instance has that many errors in every Provider.Window if it gets enough
// calls. If 5 % of the calls to an instance fail at random, it reaches these
// limits about once in a million calls.
const (
	failingInARow = 5
	failingOf64   = 14

	// amongFewOf64 replaces failingOf64 while only a few instances have errors.
	// A lower limit is enough then, because random errors would be spread over
	// all instances.
	amongFewOf64 = 4

	// silentAfter is the time without a success after which two errors in a row
	// mark an instance as failing. An instance whose errors arrive slowly, such
	// as timeouts, is thus detected before it has failingInARow errors in a
	// row.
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
