// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"testing"
	"time"
)

func TestOneLateAnswerMakesNoLinkSlow(t *testing.T) {
	var h TripHistory
	for i, want := range []Trips{{}, {}, {"b": time.Second}} {
		h.Add(time.Second)
		if got := (Trips{"b": h.Median(), "c": 0}).SlowLinks("a"); !maps.Equal(got, want) {
			t.Errorf("after %d slow polls %v are slow, want %v", i+1, got, want)
		}
	}
	if got, want := (Trips{"b": time.Second, "c": SlowTrip}).SlowLinks("a"), (Trips{"a": SlowTrip}); !maps.Equal(got, want) {
		t.Errorf("if all links are slow it blames %v, want %v", got, want)
	}
}
