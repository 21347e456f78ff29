// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// WithoutBOM removes the byte order mark that some editors on Windows put
// before JSON.
func WithoutBOM(b []byte) []byte { return bytes.TrimPrefix(b, []byte("\uFEFF")) }

// Kind returns the kind of an encoded job that has the form of a pool's jobs,
// and "" for any other job. That form is an object with the string "kind", and
// with either "args" or no other key.
//
// Kind works on the encoded job, because REST, zkctl and an outbox's relay do
// not have the job's Go value.
func Kind(job []byte) (kind string) {
	if !bytes.Contains(job, []byte(`"kind"`)) {
		return ""
	}
	o := ObjectOf(WithoutBOM(job))
	if o["args"] == nil && len(o) > 1 || json.Unmarshal(o["kind"], &kind) != nil {
		return ""
	}
	return kind
}

// UnmarshalJob decodes a job like json.Unmarshal, but fails if the job is
// evidently meant for a type other than the struct T. A worker would otherwise
// run an empty job, and acknowledge the real one.
func UnmarshalJob[T any](data []byte) (job T, err error) {
	err = unmarshalJob(data, &job)
	return job, err
}

// unmarshalJob is the part of UnmarshalJob that is compiled only once.
func unmarshalJob(data []byte, job any) (err error) {
	if err := json.Unmarshal(data, job); err != nil {
		return err
	}
	v := reflect.ValueOf(job).Elem()
	for v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	switch {
	case v.Kind() != reflect.Struct:
	case isPoolsJob(v.Type(), data):
		err = fmt.Errorf("the job belongs to a pool, and is not a %v", v.Type())
	case (v.IsZero() || LayoutOf(v.Type()).DecodesItself) && knowsNoField(v, data):
		err = fmt.Errorf("%v has none of the job's fields", v.Type())
	}
	return err
}

// isPoolsJob reports whether data is a pool's job, whose arguments the struct
// type t would drop while its own fields stay empty. A type that has no fields,
// or only "kind", is evidently meant to ignore the arguments.
func isPoolsJob(t reflect.Type, data []byte) bool {
	l := LayoutOf(t)
	if !bytes.Contains(data, []byte(`"args"`)) || l.DecodesItself {
		return false
	}
	expectsMore := false
	for i, part := range l.Split(data) {
		if !strings.EqualFold(l.Fields[i].Key, "kind") {
			if part != nil {
				return false
			}
			expectsMore = true
		}
	}
	return expectsMore && ObjectOf(data)["args"] != nil && Kind(data) != ""
}

// knowsNoField reports whether the struct v, which was decoded from data, has
// none of data's fields. It returns false if data has no fields, or if v
// encodes as {}, because an empty job is then a valid one.
func knowsNoField(v reflect.Value, data []byte) bool {
	if slices.ContainsFunc(LayoutOf(v.Type()).Split(data), func(part json.RawMessage) bool { return part != nil }) {
		return false
	}
	stored := ObjectOf(data)
	if len(stored) == 0 {
		return false
	}
	// The type's JSON methods may use keys that differ from its field names. So
	// check that decoding data had the same effect as decoding {}, and that
	// data has none of the keys that the type encodes.
	job, empty := v.Addr().Interface(), reflect.New(v.Type()).Interface()
	if json.Unmarshal([]byte("{}"), empty) != nil || !reflect.DeepEqual(job, empty) {
		return false
	}
	written := ObjectOf(encode(v))
	for key := range written {
		if _, found := stored.Find(key); found {
			return false
		}
	}
	return len(written) > 0
}
