// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"

	"github.com/zk/zk/recipes/internal/payload"
)

// WithMissing merges default values into a stored JSON object. Each field of
// the defaults that the stored object lacks is added, at any depth. WithMissing
// returns the merged object and the names of the added fields. If the stored
// JSON is not an object, it is returned unchanged. t is the Go type that the
// object is decoded into, or nil if that type is unknown.
func WithMissing(t reflect.Type, stored, defaults json.RawMessage) (merged json.RawMessage, taken []string) {
	all := payload.ObjectOf(defaults)
	if len(all) == 0 {
		return stored, nil
	}
	has := payload.ObjectOf(stored)
	if has == nil {
		return stored, nil
	}
	t = withoutPointers(t)
	if t != nil && t.Kind() == reflect.Interface { // encoding/json decodes an object into an interface as a map
		t = reflect.TypeFor[map[string]any]()
	}
	out, typeOf := maps.Clone(has), fieldTypes(t)
	// Only a key that is not the name of a field can be another spelling of
	// one. If t is a map, typeOf returns a type for every key, so map keys are
	// compared exactly.
	others := payload.Object{}
	for key, value := range has {
		if all[key] == nil && typeOf(key) == nil {
			others[key] = value
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, found := name, has[name] != nil
		if !found {
			key, found = others.Find(name)
		}
		if !found {
			out[name], taken = all[name], append(taken, name)
			continue
		}
		var below []string
		out[key], below = WithMissing(typeOf(name), has[key], all[name])
		for _, inner := range below {
			taken = append(taken, name+"."+inner)
		}
	}
	if len(taken) > 0 {
		if merged, err := json.Marshal(out); err == nil {
			return merged, taken
		}
	}
	return stored, nil
}
