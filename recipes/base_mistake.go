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

// mistake is an error of the program that no call can return, because the call works
// as documented. It remembers the types or paths that the process has warned of.
type mistake[K comparable] struct {
	mu     sync.Mutex // guards warned
	warned map[K]bool
}

// maxWarnings bounds the memory of a mistake, and its lines in the log.
const maxWarnings = 100

var (
	emptyStructs mistake[reflect.Type]
	mixedLocks   mistake[string] // by path
)

// first reports whether to warn of key. It is true once for each of the first maxWarnings keys.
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

// warnIfEmptyJSON warns if encoding/json has dropped all data of v. data has the JSON of v in it.
// A nil log stands for the default logger.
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

// droppedStruct returns the type of v if that is a struct which is not zero, and of which
// encoding/json keeps nothing. It follows pointers and interfaces. In a list or a map, one
// element stands for all. v has been encoded, so it has no cycle.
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

// encodesItself reports whether encoding/json leaves v to a method. It calls that of a
// pointer only if v has an address.
func encodesItself(v reflect.Value) bool {
	if v.CanAddr() && encodesItself(v.Addr()) {
		return true
	}
	return v.Type().Implements(reflect.TypeFor[json.Marshaler]()) ||
		v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// hasExportedField looks into embedded structs, as encoding/json does. outer are those that embed t.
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
