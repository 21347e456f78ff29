// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"testing"
	"time"
)

func TestTroubleMustLastWithoutABreak(t *testing.T) {
	var p Pace
	now, slow := time.Unix(1000, 0), []Trouble{SlowDisk}
	for i, step := range []struct {
		after         time.Duration
		present, want []Trouble
	}{
		{0, slow, nil},
		{3 * time.Second, nil, nil},
		{time.Second, slow, nil},
		{4*time.Second - 1, []Trouble{SlowDisk, StalledDisk}, []Trouble{StalledDisk}},
		{1, []Trouble{SlowDisk, StalledDisk}, []Trouble{StalledDisk, SlowDisk}},
	} {
		now = now.Add(step.after)
		if got := p.Due(now, step.present); !slices.Equal(got, step.want) {
			t.Errorf("step %d: %v are due, want %v", i, got, step.want)
		}
	}
}

func TestSlowLinksNeedFourSurveysInARow(t *testing.T) {
	var p Pace
	now, far := time.Unix(1000, 0), []Trouble{SlowLinks}
	for i, found := range []bool{true, true, true, false, true, true, true, true} {
		if len(p.Due(now, far)) != 1 {
			t.Fatalf("survey %d is not due", i)
		}
		if got := p.Surveyed(now, SlowLinks, found); got != (i == 7) {
			t.Errorf("survey %d hands over: %v, want that only of the last", i, got)
		}
		if !found {
			now = now.Add(10 * time.Second)
			if p.Due(now.Add(-1), far) != nil {
				t.Error("another survey is due within 10 s of one in vain")
			}
		}
	}
}

func TestRestsDoubleAndAreForgotten(t *testing.T) {
	var r Rests
	now := time.Unix(1000, 0)
	for i, minutes := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60, 1} {
		if i == 8 {
			now = now.Add(10 * time.Hour)
		}
		r.Begin(now, CutVoter)
		r.Begin(now, StalledDisk)
		if r.Resting(now, SlowDisk) || r.Resting(now, StalledDisk) || r.Resting(now, FarLinks) || r.Resting(now, NarrowLinks) {
			t.Error("it rests for another trouble, want only for cut and slow links")
		}
		now = now.Add(minutes * time.Minute)
		if !r.Resting(now.Add(-1), SlowLinks) || r.Resting(now, CutObserver) {
			t.Errorf("rest %d does not take %d minutes", i, minutes)
		}
	}
}

func TestFarLinksAreSurveyedBeforeNarrowOnes(t *testing.T) {
	var p Pace
	now, both := time.Unix(1000, 0), []Trouble{NarrowLinks, FarLinks}
	p.Due(now, both)
	now = now.Add(time.Second)
	for _, want := range []Trouble{FarLinks, NarrowLinks} {
		if got := p.Due(now, both); !slices.Equal(got, []Trouble{want}) {
			t.Errorf("%v are due, want only %v", got, want)
		}
		p.Surveyed(now, want, false)
	}
}
