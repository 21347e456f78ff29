// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
)

func TestFieldsAreThoseThatJSONWrites(t *testing.T) {
	type left struct {
		Tie, Outer, Tagged int
		Renamed            int `json:"inner"`
	}
	type right struct {
		Tie   int
		Other int `json:"Tagged"`
	}
	type Pointed struct{ Far int }
	type all struct {
		left
		right
		*Pointed
		Outer, Renamed int
		Skipped        int      `json:"-"`
		Dash           int      `json:"-,"` //nolint:staticcheck // users can have this tag
		Empty          int      `json:",omitempty"`
		Zero           struct{} `json:",omitzero"`
		Struct         struct{} `json:",omitempty"`
	}
	var always, optional []string
	l := LayoutOf(reflect.TypeFor[all]())
	for _, f := range l.Fields {
		if l.Optional(f) {
			optional = append(optional, f.Key)
		} else {
			always = append(always, f.Key)
		}
	}
	slices.Sort(always)
	zero, err := json.Marshal(all{})
	if want := slices.Sorted(maps.Keys(ObjectOf(zero))); !slices.Equal(always, want) || err != nil {
		t.Errorf("got the fields %q, want %q (%v)", always, want, err)
	}
	if want := []string{"Far", "Empty", "Zero"}; !slices.Equal(optional, want) {
		t.Errorf("got the optional fields %q, want %q", optional, want)
	}
}

// future's MarshalJSON blocks forever on the zero value.
type future struct{ result chan int }

func (f future) MarshalJSON() ([]byte, error) { return json.Marshal(<-f.result) }

func TestMarshalEncodesNoZeroValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type job struct{ Sum future }
		sum := future{make(chan int, 1)}
		sum.result <- 7
		if data, err := Marshal(job{sum}); string(data) != `{"Sum":7}` || err != nil {
			t.Errorf("got %s, %v", data, err)
		}
	})
}

func TestNamesOfAStandInAvoidThoseOfTheStruct(t *testing.T) {
	clash := reflect.StructOf([]reflect.StructField{
		{Name: "hidden", PkgPath: "main", Type: reflect.TypeFor[int]()},
		{Name: unusedName(reflect.TypeFor[struct{}](), 0), Type: reflect.TypeFor[int]()},
	})
	if got := LayoutOf(clash).Fields; len(got) != 1 || got[0].Key != clash.Field(1).Name {
		t.Errorf("got the fields %v of %v", got, clash)
	}
}

func TestSplitMatchesKeysLikeJSON(t *testing.T) {
	l := LayoutOf(reflect.TypeFor[struct {
		Lower     int `json:"eu"`
		EU        int
		Size, Max int `json:",string"`
		Next      *int
	}]())
	got := l.Split([]byte(`{"EU":1,"ſIZE":"2","MAX":"3","Max":"4","Next":null}`))
	if want := []json.RawMessage{nil, []byte(`1`), []byte(`"2"`), []byte(`"4"`), []byte(`null`)}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, data := range []string{`null`, `[]`, `{`} {
		if got := l.Split([]byte(data)); got != nil {
			t.Errorf("%s: got %s, want nil", data, got)
		}
	}
}
