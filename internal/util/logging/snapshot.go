// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"log/slog"
)

// snapshot returns a copy of r whose attribute values are captured as they are
// now. It is needed for a record that is still queued when the call that logged
// it returns, because the caller may then modify a map or a struct that the
// record refers to.
func snapshot(r slog.Record) slog.Record {
	c := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		c.AddAttrs(snapshotAttr(a))
	}
	return c
}

func snapshotAttr(a slog.Attr) (c slog.Attr) {
	// Formatting may panic, for example in a method of a nil pointer. slog's
	// own handlers recover from that, so do the same, and keep the attribute as
	// it is.
	defer func() {
		if recover() != nil {
			c = a
		}
	}()
	a.Value = a.Value.Resolve()
	if kind := a.Value.Kind(); kind != slog.KindAny && kind != slog.KindGroup {
		return a
	}
	var f formatted
	switch v := a.Value.Any().(type) {
	case error:
		return a
	case []byte:
		return slog.Any(a.Key, bytes.Clone(v))
	case []slog.Attr:
		group := make([]slog.Attr, len(v))
		for i := range v {
			group[i] = snapshotAttr(v[i])
		}
		return slog.GroupAttrs(a.Key, group...)
	case encoding.TextMarshaler:
		text, _ := v.MarshalText()
		f.text = string(text)
	default:
		f.text = fmt.Sprintf("%+v", v)
	}
	f.json, f.err = json.Marshal(a.Value.Any())
	return slog.Any(a.Key, f)
}

// formatted holds a value that has already been formatted, both as slog's text
// handler and as its JSON handler would print it.
type formatted struct {
	text string
	json []byte
	err  error
}

func (f formatted) String() string { return f.text }

func (f formatted) MarshalJSON() ([]byte, error) { return f.json, f.err }
