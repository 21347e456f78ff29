// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"reflect"

	"github.com/zk/zk/recipes/internal/payload"
)

// DeepCopy returns a copy of x that has its own maps, slices and pointers, so
// that the caller may modify it. Data that is reachable only through unexported
// fields is still shared with x, except for the exported fields of embedded
// structs and the numbers of math/big.
//
// A round trip through JSON would be much slower, and would drop the data that
// JSON does not store.
func DeepCopy[T any](x T) T {
	unshare(reflect.ValueOf(&x).Elem(), map[reference]reflect.Value{})
	return x
}

// reference identifies a pointer, map or slice. DeepCopy copies each reference
// only once, so that the copy has the same aliases and cycles as the original.
type reference struct {
	at  uintptr
	len int
	of  reflect.Type
}

func unshare(v reflect.Value, copies map[reference]reflect.Value) {
	switch v.Kind() {
	case reflect.Interface:
		if !v.IsNil() {
			inner := reflect.New(v.Elem().Type()).Elem()
			inner.Set(v.Elem())
			unshare(inner, copies)
			v.Set(inner)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); f.CanSet() {
				unshare(f, copies)
			} else if mustEnter(v, i) {
				unshare(reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem(), copies)
			}
		}
	case reflect.Array:
		for i := range v.Len() {
			unshare(v.Index(i), copies)
		}
	case reflect.Pointer, reflect.Map, reflect.Slice:
		if v.IsNil() {
			return
		}
		key := reference{at: v.Pointer(), of: v.Type()}
		if v.Kind() == reflect.Slice {
			key.len = v.Len()
		}
		if known, ok := copies[key]; ok {
			v.Set(known)
			return
		}
		copies[key] = unshared(v, copies, key)
		v.Set(copies[key])
	}
}

// mustEnter reports whether DeepCopy copies the unexported field i of the struct
// v. Most such fields must stay shared, because their owner may depend on their
// identity, as time.Time does with its location.
func mustEnter(v reflect.Value, i int) bool {
	kind := v.Field(i).Kind()
	if kind != reflect.Struct && kind != reflect.Pointer && kind != reflect.Slice {
		return false
	}
	f := v.Type().Field(i)
	return f.PkgPath == "math/big" || f.Anonymous && len(payload.LayoutOf(withoutPointers(f.Type)).Fields) > 0
}

// unshared returns a deep copy of the pointer, map or slice v, and records it
// in copies under key.
func unshared(v reflect.Value, copies map[reference]reflect.Value, key reference) (own reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		own = reflect.New(v.Type().Elem())
		copies[key] = own // record the copy before filling it, in case the value has a cycle
		own.Elem().Set(v.Elem())
		unshare(own.Elem(), copies)
	case reflect.Map:
		own = reflect.MakeMapWithSize(v.Type(), v.Len())
		copies[key] = own
		for each := v.MapRange(); each.Next(); {
			value := reflect.New(v.Type().Elem()).Elem()
			value.Set(each.Value())
			unshare(value, copies)
			own.SetMapIndex(each.Key(), value)
		}
	default:
		own = reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		copies[key] = own
		reflect.Copy(own, v)
		if kind := v.Type().Elem().Kind(); kind > reflect.Complex128 && kind != reflect.String {
			for i := range own.Len() {
				unshare(own.Index(i), copies)
			}
		}
	}
	return own
}
