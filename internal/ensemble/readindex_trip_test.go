// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFastestRecentRoundDecidesWhetherQuorumIsFar(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		var trip roundTrip
		for i, step := range []struct{ after, took, want time.Duration }{
			{0, 30 * ms, 30 * ms},
			{time.Second, 20 * ms, 20 * ms},
			{time.Second, time.Second, 20 * ms},
			{time.Second, 0, 0},
			{tripPeriod, 5 * ms, 0}, // a burst on a short link
			{tripPeriod, 9 * ms, 5 * ms},
			{tripPeriod, maxFar + 1, 9 * ms},
			{tripPeriod, maxFar + 1, 0},
			{time.Second, minFar, minFar},
			{time.Second, minFar - 1, 0},
		} {
			time.Sleep(step.after)
			if trip.add(step.took); trip.far() != step.want {
				t.Errorf("step %d: got %v, want %v", i, trip.far(), step.want)
			}
		}
	})
}
