// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"testing"
	"time"
)

// The releases take turns on one znode, for longer than its TTL.
func TestReleasesShareLeasesAndRates(t *testing.T) {
	const period = 40 * time.Second
	for _, voters := range []string{"old1 new1 new2", "new1 old1 old2"} {
		for name, take := range map[string]func(member, context.Context, time.Duration) (bool, error){
			"lease ": member.TakeLease, "rate ": member.TakeRate,
		} {
			run(t, name, voters, func(e *ensemble) {
				wants := func(turn int, want bool) {
					id := e.ids[turn%2]
					if got, err := take(e.m[id], e.Context(), period); got != want || err != nil {
						e.Fatalf("turn %d of %s: got %t, %v, want %t", turn, id, got, err, want)
					}
				}
				for turn := range 5 {
					wants(turn, true)
					time.Sleep(period - 2*time.Second)
					wants(turn+1, false)
					time.Sleep(4 * time.Second)
				}
			})
		}
	}
}
