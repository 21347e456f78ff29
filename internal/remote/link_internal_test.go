// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"testing"
	"testing/synctest"
	"time"
)

// A reply just after an outage may carry a time from before it (E9).
func TestOldReplyDoesNotSetTimeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, before := new(Link), time.Now().UnixMilli()
		l.noteLocked(1, before)
		time.Sleep(time.Minute)
		l.noteLocked(2, before)
		if lag := time.Since(l.Now()); lag != 0 {
			t.Errorf("the time is behind by %v, want 0", lag)
		}
	})
}
