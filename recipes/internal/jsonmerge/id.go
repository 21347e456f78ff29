// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"github.com/zk/zk/recipes/internal/payload"
)

// originsByID matches the elements of an old and a new version of a JSON list
// (before and after) by their ID fields. For each element of the new list, it
// returns the index of the same element in the old list, or -1 if the element
// has been added. t is the Go type of the elements. Matching requires the old
// elements to have distinct IDs, and the result is nil if they do not.
func originsByID(t reflect.Type, before, after []json.RawMessage) []int {
	ids := idsOf(t, slices.Concat(before, after))
	if ids == nil {
		return nil
	}
	was, is := ids[:len(before)], ids[len(before):]
	index, uses := map[string]int{}, map[string]int{}
	for i, id := range was {
		index[id] = i
	}
	if len(index) < len(was) {
		return nil
	}
	for _, id := range is {
		uses[id]++
	}
	// If the update has duplicated an ID, the ID cannot tell which element is
	// the original, so let origins decide that from the other fields.
	origin := make([]int, len(is))
	if len(uses) < len(is) {
		origin = origins(before, after)
	}
	for i, id := range is {
		if from, old := index[id]; old && (uses[id] == 1 || origin[i] == from) {
			origin[i] = from
		} else {
			origin[i] = -1
		}
	}
	return origin
}

// idsOf returns the JSON text of each element's ID, or "" for an element that
// omits its ID as empty. It returns nil if no element has an ID.
func idsOf(t reflect.Type, list []json.RawMessage) []string {
	for _, path := range [][]string{idPath(t), {"id"}} {
		if path == nil {
			continue
		}
		ids, found := make([]string, len(list)), false
		for i, element := range list {
			ids[i] = string(valueAt(element, path))
			found = found || ids[i] != ""
		}
		if found {
			return ids
		}
	}
	return nil
}

// valueAt returns the field of a JSON object that path leads to, where path has
// one field name for each level of nesting. It returns nil if there is no such
// field.
func valueAt(value json.RawMessage, path []string) json.RawMessage {
	for _, name := range path {
		fields := payload.ObjectOf(value)
		key, ok := fields.Find(name)
		if !ok {
			return nil
		}
		value = fields[key]
	}
	return value
}

// idPath returns the JSON field names that lead to the ID field of the struct
// type t, or nil if t has no such field.
func idPath(t reflect.Type) []string {
	if t = withoutPointers(t); t == nil || t.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range reflect.VisibleFields(t) {
		if strings.EqualFold(f.Name, "id") {
			if path := jsonPath(t, f.Index); path != nil {
				return path
			}
		}
	}
	return nil
}

// fieldTypes returns a function that maps a JSON field name to the Go type of
// that field in t, which is a struct or map type. The function returns nil if
// the field's type is unknown.
func fieldTypes(t reflect.Type) func(name string) reflect.Type {
	named := map[string]reflect.Type{}
	if t := withoutPointers(t); t != nil && t.Kind() == reflect.Struct {
		for _, f := range payload.LayoutOf(t).Fields {
			named[f.Key] = f.Type
		}
	}
	return func(name string) reflect.Type { return cmp.Or(named[name], elementType(t)) }
}

// elementType returns the element type of a slice, array or map type, or nil
// for any other type.
func elementType(t reflect.Type) reflect.Type {
	t = withoutPointers(t)
	if t == nil || t.Kind() != reflect.Slice && t.Kind() != reflect.Array && t.Kind() != reflect.Map {
		return nil
	}
	return t.Elem()
}

// jsonPath returns the JSON field names that lead to the field of the struct
// type t with the given index, or nil if that field is not stored.
func jsonPath(t reflect.Type, index []int) []string {
	for _, f := range payload.LayoutOf(withoutPointers(t)).Fields {
		if slices.Equal(f.Index, index) {
			return []string{f.Key}
		}
		if n := len(f.Index); n < len(index) && slices.Equal(f.Index, index[:n]) {
			if rest := jsonPath(f.Type, index[n:]); rest != nil {
				return append([]string{f.Key}, rest...)
			}
		}
	}
	return nil
}

func withoutPointers(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
