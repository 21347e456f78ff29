// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"encoding"
	"reflect"
)

// hidesReference reports whether an unexported field of the struct type t can
// refer to data that a caller may modify.
func hidesReference(t reflect.Type) bool {
	for f := range t.Fields() {
		if !f.IsExported() && refers(f.Type) {
			return !isSingleValue(t)
		}
	}
	return false
}

// refers reports whether a value of type t can refer to data that a caller may
// modify.
func refers(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Map, reflect.Slice, reflect.Interface:
		return true
	case reflect.Pointer:
		return !isSingleValue(t.Elem())
	case reflect.Array:
		return refers(t.Elem())
	case reflect.Struct:
		for f := range t.Fields() {
			if refers(f.Type) {
				return !isSingleValue(t)
			}
		}
	}
	return false
}

// isSingleValue reports whether t is a type such as time.Time, time.Location,
// netip.Addr or regexp.Regexp. Programs replace such a value instead of
// modifying its parts, and decoding it again can be costly.
func isSingleValue(t reflect.Type) bool {
	return t.PkgPath() == "time" || reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// HoldsMessage reports whether t is a protobuf message, or refers to one through
// any of its fields.
func HoldsMessage(t reflect.Type) bool { return holdsMessage(t, map[reflect.Type]bool{}) }

func holdsMessage(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return holdsMessage(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if holdsMessage(f.Type, seen) {
				return true
			}
		}
	}
	return isMessage(t)
}
