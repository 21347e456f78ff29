// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"bytes"
	"reflect"

	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/payload"
)

// Codec is the same as recipes.Codec.
type Codec[T any] interface {
	Encode(T) ([]byte, error)
	Decode([]byte) (T, error)
}

// Copy returns a copy of x that the caller may modify. It is like DeepCopy, but
// takes the data of sealed structs (see payload.Layout.Sealed) from a round trip
// of x through the codec. All other parts keep their values, although the codec
// may not store them.
func Copy[T any](x T, codec Codec[T]) T {
	own, whole := DeepCopy(x)
	if !whole {
		graftDecoded(&own, x, codec)
	}
	return own
}

// Copier returns a function that calls Copy, but that skips the round trip if the
// codec has nothing to contribute.
func Copier[T any](x T, codec Codec[T]) func() T {
	own, whole := DeepCopy(x)
	if !whole && graftDecoded(&own, x, codec) {
		return func() T { return Copy(x, codec) }
	}
	return func() T {
		own, _ := DeepCopy(x)
		return own
	}
}

// graftDecoded gives own, a DeepCopy of x, the sealed data of x's round trip, and
// reports whether there was any.
func graftDecoded[T any](own *T, x T, codec Codec[T]) bool {
	var decoded T
	err := fault.CatchPanic(func() error { // a program that only reads may never have called Encode
		data, err := codec.Encode(x)
		if err == nil {
			decoded, err = codec.Decode(bytes.Clone(data))
		}
		return err
	})
	g := grafter{seen: map[reference]bool{}}
	if err == nil {
		g.graft(reflect.ValueOf(own).Elem(), reflect.ValueOf(&decoded).Elem())
	}
	return g.grafted
}

// grafter walks a value and its round trip side by side.
type grafter struct {
	seen    map[reference]bool // the pointers of the round trip, which may have a cycle
	grafted bool
}

// graft works on two addressable values of one type.
func (g *grafter) graft(own, decoded reflect.Value) {
	switch own.Kind() {
	case reflect.Struct:
		g.graftStruct(own, decoded)
	case reflect.Pointer:
		key := reference{at: decoded.Pointer(), of: decoded.Type()}
		if !own.IsNil() && !decoded.IsNil() && !g.seen[key] {
			g.seen[key] = true
			g.graft(own.Elem(), decoded.Elem())
		}
	case reflect.Interface:
		if !own.IsNil() && !decoded.IsNil() && own.Elem().Type() == decoded.Elem().Type() {
			inner := addressable(own.Elem())
			g.graft(inner, addressable(decoded.Elem()))
			own.Set(inner)
		}
	case reflect.Slice, reflect.Array:
		if own.Len() == decoded.Len() {
			for i := range own.Len() {
				g.graft(own.Index(i), decoded.Index(i))
			}
		}
	case reflect.Map:
		for _, key := range own.MapKeys() {
			if twin := decoded.MapIndex(key); twin.IsValid() {
				element := addressable(own.MapIndex(key))
				g.graft(element, addressable(twin))
				own.SetMapIndex(key, element)
			}
		}
	}
}

func (g *grafter) graftStruct(own, decoded reflect.Value) {
	layout := payload.LayoutOf(own.Type())
	if layout.Opaque { // the fields of a message are valid only together
		own.Set(decoded)
		g.grafted = true
		return
	}
	for i := range own.NumField() {
		to, from := unlocked(own.Field(i)), unlocked(decoded.Field(i))
		switch {
		case own.Field(i).CanSet() || mustEnter(own, i):
			g.graft(to, from)
		case !layout.Sealed || to.IsZero():
		case to.Kind() == reflect.Map && to.Len() == 0: // a decoder may leave an empty map nil
			to.Set(reflect.MakeMap(to.Type()))
			g.grafted = true
		case restores(from, to):
			to.Set(from)
			g.grafted = true
		}
	}
}

// restores reports whether the round trip of a field can stand in for the field.
// It cannot if the codec hides a password, for example. Protobuf messages are not
// compared, because equal ones can differ in their bookkeeping.
func restores(decoded, field reflect.Value) bool {
	return reflect.DeepEqual(decoded.Interface(), field.Interface()) ||
		!decoded.IsZero() && payload.HoldsMessage(field.Type())
}
