// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

// The older program does not know the field Admin, and changes the last user.
func TestReplacedElementInheritsNothing(t *testing.T) {
	type user struct {
		Name, Mail, Role string
		Age              int
	}
	const carol, alice = `{"Name":"carol","Mail":"c@","Role":"dev"},`, `{"Name":"alice","Mail":"a@","Role":"dev","Admin":true}`
	for name, row := range map[string]struct {
		stored string
		last   user
		admin  bool
	}{
		"replaced":                 {carol + alice, user{"bob", "b@", "dev", 0}, false},
		"the only one is replaced": {`{"Name":"alice","Mail":"a@","Admin":true}`, user{"bob", "b@", "", 0}, false},
		"others have no mail":      {`{"Name":"x","Role":"dev"},{"Name":"y"},` + alice, user{"bob", "b@", "dev", 0}, false},
		"renamed":                  {carol + alice, user{"alicia", "a@", "ops", 1}, true},
		"one identifying string":   {`{"Name":"alice","Age":1,"Admin":true}`, user{"alicia", "a@", "", 2}, true},
		"no identifying string":    {`{"Age":1,"Admin":true}`, user{Age: 2}, true},
	} {
		stored := []byte("[" + row.stored + "]")
		var list []user
		if err := json.Unmarshal(stored, &list); err != nil {
			t.Fatal(err)
		}
		known, _ := json.Marshal(list)
		list[len(list)-1] = row.last
		next, _ := json.Marshal(list)
		if got := WithUnknown[[]user](stored, known, next); strings.Contains(string(got), "Admin") != row.admin {
			t.Errorf("%s: got %s, want Admin kept: %v", name, got, row.admin)
		}
	}
}

// limits has protojson's rules: it reads its field under two names, rejects an
// object that has both, and omits a zero.
type limits struct{ maxJobs int }

var limitsDecoded int

func (l limits) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		N int `json:"maxJobs,omitempty"`
	}{l.maxJobs})
}

func (l *limits) UnmarshalJSON(data []byte) error {
	limitsDecoded++
	var fields map[string]int
	err := json.Unmarshal(data, &fields)
	if fields["maxJobs"] != 0 && fields["max_jobs"] != 0 {
		return errors.New("duplicate field")
	}
	l.maxJobs = fields["maxJobs"] + fields["max_jobs"]
	return err
}

// updated returns what Value.Update stores if it replaces stored with x.
func updated[T any](t *testing.T, stored string, x T) string {
	t.Helper()
	var old T
	if err := json.Unmarshal([]byte(stored), &old); err != nil {
		t.Fatal(err)
	}
	known, _ := json.Marshal(old)
	next, _ := json.Marshal(x)
	return string(WithUnknown[T]([]byte(stored), known, next))
}

func TestSecondNameOfAFieldIsDropped(t *testing.T) {
	type config struct {
		Limits limits
		Other  struct{}
	}
	const stored = `{"Limits":{"max_jobs":5,"new":1},"Other":{"max_jobs":2},"New":3}`
	for maxJobs, want := range map[int]string{
		6: `{"Limits":{"maxJobs":6,"new":1},"New":3,"Other":{"max_jobs":2}}`,
		0: `{"Limits":{"new":1},"New":3,"Other":{"max_jobs":2}}`,
	} {
		if got := updated(t, stored, config{Limits: limits{maxJobs}}); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSecondNamesInAListCostLinearTime(t *testing.T) {
	const n = 200
	list := make([]limits, n)
	for i := range list {
		list[i].maxJobs = 5
	}
	limitsDecoded = 0
	got := updated(t, "["+strings.Repeat(`{"max_jobs":5,"new":1},`, n-1)+`{"max_jobs":5,"new":1}]`, list)
	if kept := strings.Count(got, `{"maxJobs":5,"new":1}`); kept != n || limitsDecoded > 10*n {
		t.Errorf("%d of %d elements are right after %d were decoded, want all after at most %d", kept, n, limitsDecoded, 10*n)
	}
}

// remembering keeps the JSON that it was decoded from, and changes its field.
type remembering struct {
	Name string
	raw  string
}

func (r *remembering) UnmarshalJSON(data []byte) error {
	var plain struct{ Name string }
	err := json.Unmarshal(data, &plain)
	r.Name, r.raw = strings.ToLower(plain.Name), string(data)
	return err
}

func TestUnknownKeySurvivesAnUnusualDecoder(t *testing.T) {
	if got, want := updated(t, `{"Name":"a","New":1}`, remembering{Name: "B"}), `{"Name":"B","New":1}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// stamping never decodes to the same value twice, like a type that stores the time.
type stamping struct{ Stamp int }

var stamps int

func (s *stamping) UnmarshalJSON([]byte) error {
	stamps++
	s.Stamp = stamps
	return nil
}

func TestUnknownKeySurvivesADecoderThatVaries(t *testing.T) {
	if got, want := updated(t, `{"Stamp":1,"New":1}`, stamping{}), `{"New":1,"Stamp":0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
