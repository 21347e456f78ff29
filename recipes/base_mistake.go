// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"bytes"
	"encoding"
	"encoding/json"
	"log/slog"
	"reflect"
	"slices"
	"sync"

	"github.com/zk/zk/internal/logging"
)

// mistake keeps the warnings about one kind of programming mistake from being
// repeated. It remembers the types or paths that this process has already
// warned about. A warning is used instead of an error if the call works as
// documented, although the result is probably not what the programmer intended.
type mistake[K comparable] struct {
	mu     sync.Mutex // guards warned
	warned map[K]bool
}

// maxWarnings limits how many keys a mistake remembers, and so also how many
// warnings are logged for it.
const maxWarnings = 100

var (
	emptyStructs mistake[reflect.Type]
	mixedLocks   mistake[string] // by path
)

// first reports whether the caller should log a warning about key. It returns
// true only the first time that it sees a key, and only for the first
// maxWarnings keys.
func (m *mistake[K]) first(key K) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.warned[key] || len(m.warned) >= maxWarnings {
		return false
	}
	if m.warned == nil {
		m.warned = map[K]bool{}
	}
	m.warned[key] = true
	return true
}

// warnIfEmptyJSON logs a warning if encoding/json has dropped all of v's data,
// because v is a struct without exported fields. data is the encoded value,
// which contains the JSON of v. If log is nil, the default logger is used.
func warnIfEmptyJSON[T any](log *slog.Logger, path string, v T, data []byte) {
	if !bytes.Contains(data, []byte("{}")) {
		return
	}
	if t := droppedStruct(reflect.ValueOf(v)); t != nil && emptyStructs.first(t) {
		logging.Quiet(log).Warn("struct has no exported fields, so it is stored as {} and its data is lost",
			"type", t.String(), "path", path,
			"advice", "export its fields, give it MarshalJSON and UnmarshalJSON, or store a pointer if that has them")
	}
}

// droppedStruct checks whether v is a non-zero struct of which encoding/json
// stores no field. If so, it returns the struct's type, and otherwise nil.
//
// droppedStruct follows pointers and interfaces, and checks only one element of
// a slice, array or map. The recursion ends because v has already been encoded
// successfully, and so contains no cycle.
func droppedStruct(v reflect.Value) reflect.Type {
	if !v.IsValid() || encodesItself(v) {
		return nil
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return droppedStruct(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, element := range v.Seq2() {
			return droppedStruct(element)
		}
	case reflect.Struct:
		if !hasExportedField(v.Type()) && !v.IsZero() {
			return v.Type()
		}
	}
	return nil
}

// encodesItself reports whether encoding/json encodes v by calling its
// MarshalJSON or MarshalText method. encoding/json calls a method with a
// pointer receiver only if v is addressable.
func encodesItself(v reflect.Value) bool {
	if v.CanAddr() && encodesItself(v.Addr()) {
		return true
	}
	return v.Type().Implements(reflect.TypeFor[json.Marshaler]()) ||
		v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// hasExportedField reports whether the struct type t has an exported field.
// Like encoding/json, it includes the fields of embedded structs. outer lists
// the types that embed t, so that recursive embedding does not cause an endless
// loop.
func hasExportedField(t reflect.Type, outer ...reflect.Type) bool {
	if slices.Contains(outer, t) {
		return false
	}
	for f := range t.Fields() {
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		exported := f.IsExported()
		if f.Anonymous && inner.Kind() == reflect.Struct {
			exported = hasExportedField(inner, append(outer, t)...)
		}
		if exported {
			return true
		}
	}
	return false
}
