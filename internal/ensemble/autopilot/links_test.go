// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"testing"
	"time"
)

func TestTripsAreCompared(t *testing.T) {
	const near, far = time.Millisecond, 400 * time.Millisecond
	voters := []string{"a", "b", "c"} // a leads, and b may take over
	for name, row := range map[string]struct {
		leader, voter Trips
		more, closer  bool
	}{
		"equal":                      {Trips{"b": near, "c": near}, Trips{"a": near, "c": near}, false, false},
		"one more voter":             {Trips{"b": near}, Trips{"a": near, "c": near}, true, false},
		"one more observer":          {Trips{"b": near, "c": near}, Trips{"a": near, "c": near, "o": near}, true, false},
		"two observers for a voter":  {Trips{"b": near, "c": near}, Trips{"a": near, "o": near, "p": near}, false, false},
		"a voter for an observer":    {Trips{"b": near, "o": near}, Trips{"a": near, "c": near}, false, false},
		"closer to a quorum":         {Trips{"b": far, "c": far}, Trips{"a": far, "c": near}, false, true},
		"closer to an observer only": {Trips{"b": far, "c": far, "o": far}, Trips{"a": far, "c": far, "o": near}, false, false},
		"a little closer":            {Trips{"b": far, "c": far}, Trips{"a": far, "c": far / 3 * 2}, false, false},
		"closer, but misses one":     {Trips{"b": far, "c": far, "o": far}, Trips{"a": far, "c": near}, false, false},
	} {
		more, closer := row.voter.ReachesMore(row.leader, voters), row.voter.MuchCloser(row.leader, voters)
		if more != row.more || closer != row.closer {
			t.Errorf("%s: reaches more: %v, much closer: %v; want %v, %v", name, more, closer, row.more, row.closer)
		}
	}
}

func TestOneLateAnswerMakesNoLinkSlow(t *testing.T) {
	var h TripHistory
	for i, want := range []Trips{{}, {}, {"b": time.Second}} {
		if got := h.Add(Trips{"b": time.Second, "c": 0}).SlowLinks("a"); !maps.Equal(got, want) {
			t.Errorf("after %d slow polls %v are slow, want %v", i+1, got, want)
		}
	}
	if got, want := (Trips{"b": time.Second, "c": SlowTrip}).SlowLinks("a"), (Trips{"a": SlowTrip}); !maps.Equal(got, want) {
		t.Errorf("if all links are slow it blames %v, want %v", got, want)
	}
}
