// SPDX-License-Identifier: Apache-2.0

package payload

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"sync"
)

// Layout describes how encoding/json stores a type.
//
// The rules for tags, embedding and conflicting names change with Go's
// releases, so this package knows none of them. It builds a stand-in for a
// struct, which has the same names and tags but holds plain text in each field,
// and watches what encoding/json does with the stand-in.
type Layout struct {
	Fields        []Field // empty unless the type is a struct
	EncodesItself bool    // whether the type has a method that encodes it
	DecodesItself bool    // whether a pointer to the type has a method that decodes an object

	// Sealed reports whether the type is a struct that stores data which lies
	// behind its unexported pointers, maps, slices or interfaces. A copy of the
	// struct's fields shares that data with the original.
	Sealed bool
	Opaque bool // whether it is sealed because it is a message of protobuf's Opaque API

	standIn reflect.Type
	zero    func() Object // returns the encoded zero value of the struct
	mayLose func() bool   // caches the result of the function mayLose
	hidden  bool          // whether the struct holds data, but has no field that is exported or stored
	opaque  [][]int       // the indexes of the unexported fields in which a protobuf message keeps its data
	oneofs  [][]int       // the indexes of the stored fields that are oneofs of a protobuf message
}

// Field is a field that encoding/json stores. It may belong to an inner struct
// whose fields are inlined.
type Field struct {
	Key   string
	Type  reflect.Type
	Index []int // for reflect.Value.FieldByIndex
}

// layouts maps a reflect.Type to its *Layout. It is limited by the number of
// types in the program.
var layouts sync.Map

// LayoutOf returns the layout of t, which the caller must not modify.
func LayoutOf(t reflect.Type) *Layout {
	if l, ok := layouts.Load(t); ok {
		return l.(*Layout)
	}
	pointer := reflect.PointerTo(t)
	l := &Layout{
		EncodesItself: t.Implements(reflect.TypeFor[json.Marshaler]()) ||
			t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || streams(t.MethodByName("MarshalJSONTo")),
		DecodesItself: pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
			streams(pointer.MethodByName("UnmarshalJSONFrom")),
		mayLose: sync.OnceValue(func() bool { return mayLose(t, map[reflect.Type]bool{}) }),
	}
	if t.Kind() == reflect.Struct {
		exported := slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
			return f.IsExported() && !embedsStruct(f)
		})
		l.findFields(t)
		l.hidden = !exported && len(l.Fields) == 0 && holdsData(t)
		l.Opaque = slices.ContainsFunc(l.opaque, func(index []int) bool { return len(index) == 1 })
		l.Sealed = l.Opaque || (l.hidden || LayoutOf(pointer).EncodesItself) && !isMessage(t) && hidesReference(t)
	}
	layouts.Store(t, l)
	return l
}

// streams reports whether a method was found, and takes an encoder or a decoder
// of package jsontext, which Go 1.26 cannot import.
func streams(m reflect.Method, found bool) bool {
	return found && m.Type.NumIn() == 2 && pointee(m.Type.In(1)).PkgPath() == "encoding/json/jsontext"
}

// findFields writes a different number into each field of the stand-in, and
// looks under which keys the numbers are encoded.
func (l *Layout) findFields(t reflect.Type) {
	l.standIn = l.standInFor(t, nil, nil)
	numbered, keys := reflect.New(l.standIn), map[string]string{}
	for i, f := range l.Fields {
		numbered.Elem().FieldByIndex(f.Index).SetBytes([]byte(strconv.Itoa(i)))
	}
	for key, number := range ObjectOf(encode(numbered)) {
		keys[string(number)] = key
	}
	candidates := l.Fields
	l.Fields = nil
	for i, f := range candidates {
		if key, stored := keys[strconv.Itoa(i)]; stored {
			f.Key = key
			l.Fields = append(l.Fields, f)
		}
	}
	l.zero = sync.OnceValue(func() Object {
		data := encode(reflect.New(t))
		if data == nil { // a field cannot be encoded while it is zero, as with many enums
			data = encode(reflect.New(l.standIn))
		}
		return ObjectOf(data)
	})
}

// Optional reports whether the encoded zero value of the struct lacks f. Only
// this method calls a user's JSON methods, and on values that they may not
// expect, so call it only if the answer is needed.
func (l *Layout) Optional(f Field) bool { return l.zero()[f.Key] == nil }

// standInFor returns the stand-in for the struct type t, whose fields have the
// same indexes as those of t, and adds every field that may be stored to
// l.Fields. If t is inlined, at is its index and outer lists the structs around
// it, so that recursive embedding ends.
func (l *Layout) standInFor(t reflect.Type, at []int, outer []reflect.Type) reflect.Type {
	if slices.Contains(outer, t) {
		return reflect.TypeFor[struct{}]()
	}
	var fields []reflect.StructField
	for f := range t.Fields() {
		index := slices.Concat(at, f.Index)
		s := reflect.StructField{Name: f.Name, Tag: f.Tag, Type: reflect.TypeFor[text]()}
		if !f.IsExported() { // reflect.StructOf cannot embed an unexported field
			s.Name = unusedName(t, len(fields))
		}
		switch inner := pointee(f.Type); {
		case !f.IsExported() && !embedsStruct(f):
			s.Tag = `json:"-"`
			if isMessage(t) && (f.Tag.Get("protobuf") != "" || f.Tag.Get("protobuf_oneof") != "") {
				l.opaque = append(l.opaque, index)
			}
		case inner.Kind() == reflect.Struct && inlines(f):
			s.Anonymous, s.Type = f.Anonymous, l.standInFor(inner, index, append(outer, t))
		default:
			l.Fields = append(l.Fields, Field{Type: f.Type, Index: index})
			if isMessage(t) && f.Tag.Get("protobuf_oneof") != "" && f.Tag.Get("json") != "-" {
				l.oneofs = append(l.oneofs, index)
			}
		}
		fields = append(fields, s)
	}
	return reflect.StructOf(fields)
}

// unusedName returns an exported name that no field of the struct type t has,
// and that is different for each i.
func unusedName(t reflect.Type, i int) string {
	for name := fmt.Sprintf("Unexported_%d_", i); ; name += "_" {
		if _, used := t.FieldByName(name); !used {
			return name
		}
	}
}

// inlines reports whether encoding/json puts the fields of the struct in f
// directly into the surrounding object.
func inlines(f reflect.StructField) bool {
	inner := reflect.ValueOf(struct{ Inner int }{1})
	outer := reflect.New(reflect.StructOf([]reflect.StructField{
		{Name: "Outer", Tag: f.Tag, Anonymous: f.Anonymous, Type: inner.Type()},
	}))
	outer.Elem().Field(0).Set(inner)
	return string(encode(outer)) == `{"Inner":1}`
}

// text is the type of a stand-in's fields. It is not json.RawMessage, to which
// some tags give a special meaning.
type text []byte

func (t text) MarshalJSON() ([]byte, error) { return json.RawMessage(t).MarshalJSON() }

func (t *text) UnmarshalJSON(data []byte) error {
	*t = bytes.Clone(data)
	return nil
}

// Split returns, for each of l.Fields, the part of data that encoding/json
// decodes into that field, or nil if data lacks the field. The result is nil if
// data is not an object. l must be the layout of a struct.
func (l *Layout) Split(data []byte) []json.RawMessage {
	decoded := reflect.New(reflect.PointerTo(l.standIn))
	if json.Unmarshal(data, decoded.Interface()) != nil || decoded.Elem().IsNil() {
		return nil
	}
	parts := make([]json.RawMessage, len(l.Fields))
	for i, f := range l.Fields {
		parts[i] = decoded.Elem().Elem().FieldByIndex(f.Index).Bytes()
	}
	return parts
}

// encode returns the JSON of v, or nil if v cannot be encoded. It recovers from
// a panic, because a user's MarshalJSON method may not expect a zero value.
func encode(v reflect.Value) []byte {
	defer func() { _ = recover() }()
	if v.CanAddr() {
		v = v.Addr()
	}
	data, err := json.Marshal(v.Interface())
	if err != nil {
		return nil
	}
	return data
}

func embedsStruct(f reflect.StructField) bool {
	return f.Anonymous && pointee(f.Type).Kind() == reflect.Struct
}

// pointee returns the type that t points to, or t if it is not a pointer.
func pointee(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}
