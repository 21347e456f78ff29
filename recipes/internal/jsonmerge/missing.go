// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/zk/zk/recipes/internal/payload"
)

// field returns the key in fields that matches name. Like encoding/json, it
// prefers an exact match, and otherwise accepts a case-insensitive match.
func field(fields map[string]json.RawMessage, name string) (string, bool) {
	if _, ok := fields[name]; ok {
		return name, true
	}
	for k := range fields {
		if strings.EqualFold(k, name) {
			return k, true
		}
	}
	return "", false
}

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
	// If t is a map, typeOf returns a type for every key. find then treats
	// every key as a field's name, and so matches map keys case-sensitively.
	find := has.Finder(func(key string) bool { return all[key] != nil || typeOf(key) != nil })
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, found := find(name)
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
	if merged, err := json.Marshal(out); err == nil && len(taken) > 0 {
		return merged, taken
	}
	return stored, nil
}
