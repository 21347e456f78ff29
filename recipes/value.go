// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"sync/atomic"

	"github.com/zk/zk"
)

// Value is one value that all members share, can change atomically, and can
// follow: a configuration, a switch, a small document.
//
// Layout: the znode PATH itself, with what the codec makes of the value.
// Curator's SharedValue and DistributedAtomicValue and kazoo's DataWatch use
// the same znode with the same bytes. PATH-lock is a wait queue that Update
// uses after several conflicts, and otherwise empty.
//
// Cost: Get is a local read. Set, [Value.SetIf] and Update are one write each without
// contention. A conflict costs one more write. Calls of Update that wait on one
// Value at the same time are one write, so share a Value among the goroutines
// of a process. Watch takes one local watch, of data and children, which
// [zk.Stats] counts as two, and one local read for each change.
//
// You read what this member knows, which may be behind others. If that matters,
// call [zk.Session.Sync] first. SetIf and Update never build on an old value.
type Value[T any] struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Codec   Codec[T] // default: []byte and string as they are, everything else as JSON
	// Default is the value while there is none: no znode, or one that is only
	// the parent of others. Each caller gets a copy.
	Default T

	// MergeDefault lays the stored value over Default, so that a field which a
	// new release adds has its default until somebody stores it. Objects, both
	// structs and maps, are merged field by field. Whatever else is stored wins,
	// also zero, null and a whole array. It needs the codec JSON.
	//
	// A write that lacks a field of Default would read back with it, so it fails
	// with zk.ErrBadArguments. Do not tag such a field omitempty or omitzero.
	MergeDefault bool

	updates lazyCombiner
	check   atomic.Pointer[func(T) error] // a pointer keeps Value comparable
}

// NewValue returns the value at path.
func NewValue[T any](s zk.SessionSource, path string) *Value[T] {
	return &Value[T]{Session: s, Path: path}
}

// ValidateWith makes check decide which values are good, and returns v. Call it
// before any other method; nil removes the check. check must not change its
// argument, and must be safe for concurrent use.
//
// Set, [Value.SetIf] and Update refuse a value for which check returns an error. They
// change nothing, and return [zk.ErrBadArguments] wrapping that error. Other
// clients can still store such a value. Get and Watch report it as a
// [*DecodeError] that wraps check's error, and Live keeps the last good value.
// Update passes it to its function, which can repair it.
//
// Default is checked too. So with an invalid Default the value is required: a
// missing znode is a *DecodeError.
func (v *Value[T]) ValidateWith(check func(T) error) *Value[T] {
	v.check.Store(&check)
	return v
}

func (v *Value[T]) validate(x T) error {
	if check := v.check.Load(); check != nil && *check != nil {
		return (*check)(x)
	}
	return nil
}

// plain is the default codec of bytes and strings.
type plain[T any] struct{}

func (plain[T]) Encode(v T) ([]byte, error) {
	switch v := any(v).(type) {
	case []byte:
		return v, nil
	case string:
		return []byte(v), nil
	}
	return nil, errors.New("neither bytes nor a string")
}

func (plain[T]) Decode(b []byte) (v T, err error) {
	switch p := any(&v).(type) {
	case *[]byte:
		*p = b
	case *string:
		*p = string(b)
	default:
		err = errors.New("neither bytes nor a string")
	}
	return v, err
}

func (v *Value[T]) codec() Codec[T] {
	if v.Codec != nil {
		return v.Codec
	}
	switch any(*new(T)).(type) {
	case []byte, string:
		return plain[T]{}
	}
	return JSON[T]{}
}

func (v *Value[T]) encode(x T) ([]byte, error) {
	if err := v.validate(x); err != nil {
		return nil, &zk.Error{Op: "set value", Path: v.Path, Code: zk.ErrBadArguments, Err: err}
	}
	data, err := v.codec().Encode(x)
	if err != nil {
		return nil, fmt.Errorf("recipes: encoding the value of %s: %w", v.Path, err)
	}
	_, taken, err := v.overDefault(data)
	if len(taken) > 0 {
		err = badArgument("set value", v.Path, "the value lacks "+taken[0]+", so MergeDefault would read the default")
	}
	return data, err
}

func (v *Value[T]) warnIfEmpty(s *zk.Session, x T, data []byte) {
	if _, ok := v.codec().(JSON[T]); ok {
		warnIfEmptyJSON(s.Logger(), v.Path, x, data)
	}
}

// decode returns the value of z if it is valid.
func (v *Value[T]) decode(z zk.Znode) (T, error) {
	x, err := v.decodeUnchecked(z)
	if err != nil {
		return x, err
	}
	if err := v.validate(x); err != nil {
		return *new(T), &DecodeError{z.Path, z.Stat.Mzxid, fmt.Errorf("invalid value: %w", err)}
	}
	return x, nil
}

func (v *Value[T]) decodeUnchecked(z zk.Znode) (x T, err error) {
	data, _, err := v.overDefault([]byte(z.Data))
	if err != nil {
		return x, err
	}
	if !unwritten(z.Stat) {
		if x, err = v.codec().Decode(data); err == nil {
			return x, nil
		}
		// A znode that was created empty and never set is no error: it has no value yet.
		if z.Stat.Version != 0 || z.Data != "" {
			return *new(T), &DecodeError{z.Path, z.Stat.Mzxid, err}
		}
	}
	return deepCopy(v.Default), nil
}

// Get returns the value and the Stat of its znode, as far as this member knows.
// If there is none, it returns Default and a zero Stat. Errors: [*DecodeError],
// with the Stat, so that [Value.SetIf] can repair the data; and those of every read.
func (v *Value[T]) Get(ctx context.Context) (x T, st zk.Stat, err error) {
	s, err := session(ctx, v.Session, "get value", v.Path)
	if err != nil {
		return x, st, err
	}
	z, err := peek(ctx, s, v.Path)
	if err != nil {
		return x, st, err
	}
	x, err = v.decode(z)
	return x, z.Stat, err
}

// Set writes the value, whatever is there, and creates the znode if it is
// missing. Errors: the codec's, and those of every write. [zk.MaybeApplied] tells
// you whether the value may have been written.
func (v *Value[T]) Set(ctx context.Context, x T) error {
	data, err := v.encode(x)
	if err != nil {
		return err
	}
	return onSession(ctx, v.Session, "set value", v.Path, func(s *zk.Session) error {
		v.warnIfEmpty(s, x, data)
		return put(ctx, s, v.Path, data)
	})
}

// SetIf is [Value.Set] if nothing has changed since Get returned at: the znode is the
// same one, in the same version, or there is still none if at is zero.
// Otherwise the error is [zk.ErrBadVersion]. After a backup was restored, an
// older Stat is worthless: get the value again.
func (v *Value[T]) SetIf(ctx context.Context, x T, at zk.Stat) error {
	data, err := v.encode(x)
	if err != nil {
		return err
	}
	return onSession(ctx, v.Session, "set value", v.Path, func(s *zk.Session) error {
		v.warnIfEmpty(s, x, data)
		_, err := replace(ctx, s, zk.Znode{Path: v.Path, Stat: at}, data)
		if isConflict(err) {
			return &zk.Error{Op: "set value", Path: v.Path, Code: zk.ErrBadVersion, Err: err}
		}
		return err
	})
}

// Update replaces the value by what fn makes of it, and returns the new one.
// Nothing can come in between. fn runs on the caller's goroutine, and several
// times if others interfere or if it refuses, so it should do nothing else. If
// fn returns an error, nothing is changed, and Update returns that error. It
// was made from a value that was current after the call began. Other errors:
// the codec's, [*DecodeError] for the stored data, and those of every write.
//
// With the codec JSON, fields that T does not know stay as they are, at any depth.
// So an older program keeps what a newer one has stored. They go only with their
// object, if fn removes that, or empties one that is tagged omitzero.
//
// Give the elements of a list distinct ids that never change, in a field that is
// called ID in Go or in JSON. Then the id alone decides: an element with the same
// id keeps its unknown fields, and one with a new id inherits none.
//
// Without ids Update has to guess, and an element that takes another's place may
// inherit its fields. An unchanged element keeps them wherever fn moves it. A
// changed one is recognised by a key that differs among all elements: a field
// called Name, or else a string, or else a number. Of several, one that is
// unchanged at every index counts, or else the first. Failing that it is recognised
// by its index, if no element has moved, and the list has the same length or a later
// element has stayed. Any other element is new.
func (v *Value[T]) Update(ctx context.Context, fn func(T) (T, error)) (x T, err error) {
	s, err := session(ctx, v.Session, "update value", v.Path)
	if err != nil {
		return x, err
	}
	if fn == nil {
		return x, badArgument("update value", v.Path, "nil function")
	}
	err = v.updates.get().change(ctx, v.Session, "update value", v.Path, func(z zk.Znode) ([]byte, bool, error) {
		old, err := v.decodeUnchecked(z)
		if err != nil {
			return nil, false, err
		}
		var known []byte
		if _, ok := v.codec().(JSON[T]); ok && z.Data != "" {
			known, _ = v.codec().Encode(old) // old is encoded now, because fn may change it in place
		}
		if x, err = fn(old); err != nil {
			return nil, false, err
		}
		data, err := v.encode(x)
		if err != nil {
			return nil, false, err
		}
		v.warnIfEmpty(s, x, data)
		if known != nil {
			data = withUnknown(reflect.TypeFor[T](), withoutBOM([]byte(z.Data)), known, data)
		}
		return data, true, nil
	})
	if err != nil {
		return *new(T), err
	}
	return x, nil
}

// Watch yields the value as it is now, and again after it has changed. You only
// get the newest: a slow consumer skips values, and never falls behind. It
// yields Default while the znode does not exist, and logs a warning when a
// deletion brings Default back. If the stored data cannot be decoded, it yields
// a [*DecodeError] and continues. It ends with ctx, and with an error of reading.
// It ends with the session only if the value was made with a [*zk.Session]; a
// [*zk.Member] opens another one.
//
// If an ACL locks the session out later, it yields [zk.ErrNoAuth] and continues.
func (v *Value[T]) Watch(ctx context.Context) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) { (&valueWatch[T]{value: v}).all(ctx, v.decode, yield) }
}
