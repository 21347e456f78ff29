// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"encoding/json"
	"reflect"

	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/payload"
)

// Warned remembers the missing fields that this process has logged.
var Warned fault.Mistake[MissingFields]

// MissingFields identifies the fields of a type that a stored value lacks.
type MissingFields struct {
	Of    reflect.Type
	Names string
}

// Fill copies struct fields from defaults to x if the stored JSON lacks them,
// and returns their names. It leaves out whatever the writer may have omitted
// on purpose: map keys, optional fields, and the contents of a type that has
// its own JSON methods.
func Fill(x, defaults reflect.Value, stored json.RawMessage) (names []string) {
	for x.Kind() == reflect.Pointer && !x.IsNil() && !defaults.IsNil() {
		x, defaults = x.Elem(), defaults.Elem()
	}
	switch t := x.Type(); {
	case payload.LayoutOf(reflect.PointerTo(t)).EncodesItself || payload.LayoutOf(t).DecodesItself:
	case t.Kind() == reflect.Struct:
		return fillStruct(x, defaults, stored)
	case t.Kind() == reflect.Map && x.CanSet():
		return fillMap(x, defaults, stored)
	}
	return nil
}

func fillStruct(x, defaults reflect.Value, stored json.RawMessage) (names []string) {
	layout := payload.LayoutOf(x.Type())
	for i, part := range layout.Split(stored) {
		f := layout.Fields[i]
		to, noField := x.FieldByIndexErr(f.Index)
		from, noDefault := defaults.FieldByIndexErr(f.Index)
		if noField != nil || noDefault != nil || from.IsZero() {
			continue
		}
		if part != nil {
			for _, inner := range Fill(to, from, part) {
				names = append(names, f.Key+"."+inner)
			}
		} else if to.CanSet() && to.IsZero() && !layout.Optional(f) {
			to.Set(from)
			newCopier().unshare(to)
			names = append(names, f.Key)
		}
	}
	return names
}

// fillMap calls Fill for each map element whose key is in both x and defaults.
// In the names that it returns, * stands for the key.
func fillMap(x, defaults reflect.Value, stored json.RawMessage) (names []string) {
	t := x.Type()
	if kind := withoutPointers(t.Elem()).Kind(); kind != reflect.Struct && kind != reflect.Map {
		return nil
	}
	elements := reflect.New(reflect.MapOf(t.Key(), reflect.TypeFor[json.RawMessage]()))
	if json.Unmarshal(stored, elements.Interface()) != nil {
		return nil
	}
	for key, text := range elements.Elem().Seq2() {
		was, from := x.MapIndex(key), defaults.MapIndex(key)
		if !was.IsValid() || !from.IsValid() {
			continue
		}
		to := reflect.New(t.Elem()).Elem()
		to.Set(was)
		for _, inner := range Fill(to, from, text.Bytes()) {
			names = append(names, "*."+inner)
		}
		x.SetMapIndex(key, to)
	}
	return names
}
