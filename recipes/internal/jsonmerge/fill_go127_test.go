// SPDX-License-Identifier: Apache-2.0

//go:build go1.27 && goexperiment.jsonv2

package jsonmerge

import (
	"encoding/json/jsontext"
	"testing"
	"time"

	"github.com/zk/zk/recipes/internal/payload"
)

// zone encodes itself, with the method that Go 1.27 has added.
type zone struct{ Location *time.Location }

func (zone) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteValue([]byte(`{"Location":{}}`)) }

// legacyFlag is decoded from a key that its struct does not have.
type legacyFlag struct{ Enabled bool }

func (*legacyFlag) UnmarshalJSONFrom(d *jsontext.Decoder) error { return d.SkipValue() }

func TestStreamingMethodsCountAsJSONMethods(t *testing.T) {
	reads(t, `{"Disabled":true}`, legacyFlag{true}, legacyFlag{})
	reads(t, `{}`, zone{time.UTC}, zone{})
	if _, err := payload.Marshal(zone{time.UTC}); err != nil {
		t.Errorf("got %v, want no error for a type that encodes itself", err)
	}
}
