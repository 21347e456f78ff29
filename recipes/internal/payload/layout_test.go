// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"testing"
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
	for _, f := range LayoutOf(reflect.TypeFor[all]()).Fields {
		if f.Optional {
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
