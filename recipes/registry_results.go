// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"math/bits"
	"time"
)

// A busy instance has Threshold errors in every Window, however healthy it is. These
// limits tell one that is failing. By chance, 5 % of errors reach them about once in a
// million calls.
const (
	failingInARow = 5
	failingOf64   = 14

	// amongFewOf64 is enough if few instances have errors. Those of chance are spread over all.
	amongFewOf64 = 4

	// silentAfter keeps errors that come slowly, such as timeouts, from having to
	// reach failingInARow.
	silentAfter = 2 * time.Second
)

// results are those of the last calls of an instance. The zero value has no success.
type results struct {
	failed    uint64 // a bit for each call; the lowest is the newest
	succeeded time.Time
}

func (r *results) noteSuccess() { r.failed, r.succeeded = r.failed<<1, time.Now() }

// noteError reports whether the instance is failing. One without any success is. amongFew
// says that there are other instances, and that few have had an error within Window.
func (r *results) noteError(amongFew bool) (failing bool) {
	r.failed = r.failed<<1 | 1
	inARow, of64 := bits.TrailingZeros64(^r.failed), bits.OnesCount64(r.failed)
	return r.succeeded.IsZero() || inARow >= failingInARow || of64 >= failingOf64 ||
		amongFew && of64 >= amongFewOf64 || inARow > 1 && time.Since(r.succeeded) >= silentAfter
}
