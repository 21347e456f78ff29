// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
)

// reads checks the value that results from filling the stored JSON.
func reads[T any](t *testing.T, stored string, defaults, want T) {
	t.Helper()
	var got T
	err := json.Unmarshal([]byte(stored), &got)
	Fill(reflect.ValueOf(&got).Elem(), reflect.ValueOf(defaults), []byte(stored))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, %v, want %+v", stored, got, err, want)
	}
}

// What these tags mean depends on the version of Go.
func TestStoredZeroBeatsDefaultWhateverTheTag(t *testing.T) {
	type payments struct{ Enabled bool }
	type settings struct {
		Fee      int            `json:"fee_€"`  //nolint:staticcheck // users can have this tag
		Payments payments       `json:",embed"` //nolint:staticcheck // an option of Go 1.27
		Rest     map[string]int `json:",embed"` //nolint:staticcheck // an option of Go 1.27
	}
	zero, err := json.Marshal(settings{})
	if err != nil {
		t.Fatal(err)
	}
	defaults := settings{Fee: 5, Payments: payments{true}}
	reads(t, `{}`, defaults, defaults)
	defaults.Rest = map[string]int{"a": 1}
	reads(t, string(zero), defaults, settings{})
}

// The zero values of level and of currency cannot be encoded.
type (
	level    int
	currency struct{ Code *string }
)

func (l level) MarshalJSON() ([]byte, error) {
	if l == 0 {
		return nil, errors.New("no level")
	}
	return json.Marshal(int(l))
}

func (c currency) MarshalJSON() ([]byte, error) { return json.Marshal(*c.Code) }

func TestFillNeedsNoValidZeroValue(t *testing.T) {
	type logging struct {
		Level   level
		Verbose bool `json:",omitempty"`
	}
	reads(t, `{}`, logging{2, true}, logging{Level: 2})
	type price struct{ Currency currency }
	euro := price{currency{new("EUR")}}
	reads(t, `{}`, euro, euro)
}
