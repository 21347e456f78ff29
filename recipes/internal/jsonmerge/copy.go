// SPDX-License-Identifier: Apache-2.0

package jsonmerge

import (
	"reflect"

	"github.com/zk/zk/recipes/internal/payload"
)

// DeepCopy returns a copy of x that has its own maps, slices and pointers. Data
// that is reachable only through unexported fields is still shared with x, except
// for the exported fields of embedded structs and the numbers of math/big. The
// result whole is false if a codec may store such data (see payload.Layout.Sealed).
//
// A round trip through a codec is much slower, and drops the data that the codec
// does not store.
func DeepCopy[T any](x T) (own T, whole bool) {
	c := newCopier()
	c.unshare(reflect.ValueOf(&x).Elem())
	return x, !c.metSealed
}

// copier holds the state of one deep copy.
type copier struct {
	copies    map[reference]reflect.Value
	metSealed bool
}

func newCopier() *copier { return &copier{copies: map[reference]reflect.Value{}} }

// reference identifies a pointer, map or slice. DeepCopy copies each reference
// only once, so that the copy has the same aliases and cycles as the original.
type reference struct {
	at  uintptr
	len int
	of  reflect.Type
}

func (c *copier) unshare(v reflect.Value) {
	switch v.Kind() {
	case reflect.Interface:
		if !v.IsNil() {
			inner := addressable(v.Elem())
			c.unshare(inner)
			v.Set(inner)
		}
	case reflect.Struct:
		c.unshareStruct(v)
	case reflect.Array:
		for i := range v.Len() {
			c.unshare(v.Index(i))
		}
	case reflect.Pointer, reflect.Map, reflect.Slice:
		if v.IsNil() {
			return
		}
		key := reference{at: v.Pointer(), of: v.Type()}
		if v.Kind() == reflect.Slice {
			key.len = v.Len()
		}
		if known, ok := c.copies[key]; ok {
			v.Set(known)
			return
		}
		c.copies[key] = c.unshared(v, key)
		v.Set(c.copies[key])
	}
}

func (c *copier) unshareStruct(v reflect.Value) {
	skipped := false
	for i := range v.NumField() {
		switch f := v.Field(i); {
		case f.CanSet():
			c.unshare(f)
		case mustEnter(v, i):
			c.unshare(unlocked(f))
		case !skipped && !f.IsZero():
			skipped = true
		}
	}
	c.metSealed = c.metSealed || skipped && payload.LayoutOf(v.Type()).Sealed
}

// addressable returns a shallow copy of v that can be modified.
func addressable(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	return own
}

// unlocked returns the addressable field f as if it were exported.
func unlocked(f reflect.Value) reflect.Value {
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem()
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
// in c.copies under key.
func (c *copier) unshared(v reflect.Value, key reference) (own reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		own = reflect.New(v.Type().Elem())
		c.copies[key] = own // record the copy before filling it, in case the value has a cycle
		own.Elem().Set(v.Elem())
		c.unshare(own.Elem())
	case reflect.Map:
		own = reflect.MakeMapWithSize(v.Type(), v.Len())
		c.copies[key] = own
		for each := v.MapRange(); each.Next(); {
			value := addressable(each.Value())
			c.unshare(value)
			own.SetMapIndex(each.Key(), value)
		}
	default:
		own = reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		c.copies[key] = own
		reflect.Copy(own, v)
		if kind := v.Type().Elem().Kind(); kind > reflect.Complex128 && kind != reflect.String {
			for i := range own.Len() {
				c.unshare(own.Index(i))
			}
		}
	}
	return own
}
