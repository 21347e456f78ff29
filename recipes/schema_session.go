// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// SchemaSession is a session that checks operations against a [Schema] before
// it sends them. Get one from [Schema.On]. Its methods work like those of
// [zk.Session], except that they return a [*SchemaError] and send nothing if
// the schema does not allow the operation. All methods are safe for concurrent
// use.
//
// Some methods, such as View, Walk and Listener, come straight from the
// embedded zk.Session and bypass the schema. The operations of recipes bypass
// the schema too, because recipes use the embedded Session directly.
type SchemaSession struct {
	*zk.Session

	schema *Schema
	prefix string // the path prefix that calls of Sub have added
}

// On returns a session that sends its operations through s, after checking them
// against the schema. If s has a path prefix, for example from
// [zk.Session.Sub], write the rules' patterns without that prefix.
func (x *Schema) On(s *zk.Session) *SchemaSession { return &SchemaSession{Session: s, schema: x} }

// Sub is like [zk.Session.Sub], and returns a session whose paths are relative
// to prefix. The schema still applies, and its rules are matched against the
// full paths, including prefix.
func (s *SchemaSession) Sub(prefix string) *SchemaSession {
	return &SchemaSession{Session: s.Session.Sub(prefix), schema: s.schema, prefix: s.at(prefix)}
}

// WithACL is like [zk.Session.WithACL]. The schema still applies.
func (s *SchemaSession) WithACL(acl ...zk.ACL) *SchemaSession { return s.on(s.Session.WithACL(acl...)) }

// WithParentACL is like [zk.Session.WithParentACL]. The schema still applies.
func (s *SchemaSession) WithParentACL() *SchemaSession { return s.on(s.Session.WithParentACL()) }

// Guarded is like [zk.Session.Guarded]. The schema still applies to the writes,
// but not to the checks in steps.
func (s *SchemaSession) Guarded(lost func(refused bool) error, steps ...zk.Op) *SchemaSession {
	return s.on(s.Session.Guarded(lost, steps...))
}

// Unguarded is like [zk.Session.Unguarded]. The schema still applies.
func (s *SchemaSession) Unguarded() *SchemaSession { return s.on(s.Session.Unguarded()) }

// on applies the schema to another handle of s's session that has the same prefix.
func (s *SchemaSession) on(handle *zk.Session) *SchemaSession {
	return &SchemaSession{Session: handle, schema: s.schema, prefix: s.prefix}
}

// at adds the prefix of Sub to a path, because the rules have full paths.
func (s *SchemaSession) at(path string) string {
	switch {
	case s.prefix == "" || s.prefix == "/":
		return path
	case path == "/":
		return s.prefix
	}
	return s.prefix + path
}

func (s *SchemaSession) allows(ops ...zk.Op) error {
	for _, op := range ops {
		if err := s.schema.validate(op, s.at(op.Path())); err != nil {
			return err
		}
	}
	return nil
}

// Create calls [zk.Session.Create] if the schema allows the operation.
func (s *SchemaSession) Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (zk.Znode, error) {
	if err := s.allows(zk.OpCreate(path, data, mode)); err != nil {
		return zk.Znode{}, err
	}
	return s.Session.Create(ctx, path, data, mode)
}

// Set calls [zk.Session.Set] if the schema allows the operation.
func (s *SchemaSession) Set(ctx context.Context, path string, data []byte, version int32) (zk.Stat, error) {
	if err := s.allows(zk.OpSet(path, data, version)); err != nil {
		return zk.Stat{}, err
	}
	return s.Session.Set(ctx, path, data, version)
}

// Delete calls [zk.Session.Delete] if the schema allows the operation.
func (s *SchemaSession) Delete(ctx context.Context, path string, version int32) error {
	if err := s.allows(zk.OpDelete(path, version)); err != nil {
		return err
	}
	return s.Session.Delete(ctx, path, version)
}

// DeleteTree checks that the schema allows deleting every znode of the subtree,
// and then calls [zk.Session.DeleteTree]. The check covers the znodes that are
// in the member's copy of the tree at that moment. Znodes that others create in
// the meantime are not checked.
func (s *SchemaSession) DeleteTree(ctx context.Context, path string) error {
	if err := fault.CheckContext(ctx, "delete tree", path); err != nil {
		return err
	}
	paths, err := call.SubtreePaths(ctx, s.Session, path)
	if err != nil {
		return err
	}
	for _, below := range paths {
		if err := s.allows(zk.OpDelete(below, zk.AnyVersion)); err != nil {
			return err
		}
	}
	return s.Session.DeleteTree(ctx, path)
}

// Do calls [zk.Session.Do] if the schema allows the operation.
func (s *SchemaSession) Do(ctx context.Context, op zk.Op) (zk.Result, error) {
	if err := s.allows(op); err != nil {
		return zk.Result{}, err
	}
	return s.Session.Do(ctx, op)
}

// Txn calls [zk.Session.Txn] if the schema allows all the operations.
func (s *SchemaSession) Txn(ctx context.Context, ops ...zk.Op) ([]zk.Result, error) {
	if err := s.allows(ops...); err != nil {
		return nil, err
	}
	return s.Session.Txn(ctx, ops...)
}

// TxnLate calls [zk.Session.TxnLate] if the schema allows all the operations.
func (s *SchemaSession) TxnLate(ctx context.Context, late func([]zk.Result, error), ops ...zk.Op) ([]zk.Result, error) {
	if err := s.allows(ops...); err != nil {
		return nil, err
	}
	return s.Session.TxnLate(ctx, late, ops...)
}

func (s *SchemaSession) reads(path string, watch bool) error {
	return s.schema.ValidateRead(s.at(path), watch)
}

// Get calls [zk.Session.Get] if the schema allows a read without a watch.
func (s *SchemaSession) Get(ctx context.Context, path string, opt ...zk.ReadOption) ([]byte, zk.Stat, error) {
	if err := s.reads(path, false); err != nil {
		return nil, zk.Stat{}, err
	}
	return s.Session.Get(ctx, path, opt...)
}

// GetString calls [zk.Session.GetString] if the schema allows a read without a
// watch.
func (s *SchemaSession) GetString(ctx context.Context, path string, opt ...zk.ReadOption) (string, zk.Stat, error) {
	if err := s.reads(path, false); err != nil {
		return "", zk.Stat{}, err
	}
	return s.Session.GetString(ctx, path, opt...)
}

// Exists calls [zk.Session.Exists] if the schema allows a read without a watch.
func (s *SchemaSession) Exists(ctx context.Context, path string, opt ...zk.ReadOption) (zk.Stat, bool, error) {
	if err := s.reads(path, false); err != nil {
		return zk.Stat{}, false, err
	}
	return s.Session.Exists(ctx, path, opt...)
}

// Children calls [zk.Session.Children] if the schema allows a read without a
// watch.
func (s *SchemaSession) Children(ctx context.Context, path string, opt ...zk.ReadOption) ([]string, zk.Stat, error) {
	if err := s.reads(path, false); err != nil {
		return nil, zk.Stat{}, err
	}
	return s.Session.Children(ctx, path, opt...)
}

// GetW calls [zk.Session.GetW] if the schema allows watching path.
func (s *SchemaSession) GetW(ctx context.Context, path string) ([]byte, zk.Stat, <-chan zk.Event, error) {
	if err := s.reads(path, true); err != nil {
		return nil, zk.Stat{}, nil, err
	}
	return s.Session.GetW(ctx, path)
}

// ExistsW calls [zk.Session.ExistsW] if the schema allows watching path.
func (s *SchemaSession) ExistsW(ctx context.Context, path string) (zk.Stat, bool, <-chan zk.Event, error) {
	if err := s.reads(path, true); err != nil {
		return zk.Stat{}, false, nil, err
	}
	return s.Session.ExistsW(ctx, path)
}

// ChildrenW calls [zk.Session.ChildrenW] if the schema allows watching path.
func (s *SchemaSession) ChildrenW(ctx context.Context, path string) ([]string, zk.Stat, <-chan zk.Event, error) {
	if err := s.reads(path, true); err != nil {
		return nil, zk.Stat{}, nil, err
	}
	return s.Session.ChildrenW(ctx, path)
}

// Watch calls [zk.Session.Watch] if the schema allows watching path. For a
// watch on a subtree, only the subtree's root is checked.
func (s *SchemaSession) Watch(ctx context.Context, path string, kind zk.WatchKind) (*zk.Watch, error) {
	if err := s.reads(path, true); err != nil {
		return nil, err
	}
	return s.Session.Watch(ctx, path, kind)
}

// WatchValue calls [zk.Session.WatchValue] if the schema allows watching path.
func (s *SchemaSession) WatchValue(ctx context.Context, path string) iter.Seq2[zk.Znode, error] {
	if err := s.reads(path, true); err != nil {
		return func(yield func(zk.Znode, error) bool) { yield(zk.Znode{}, err) }
	}
	return s.Session.WatchValue(ctx, path)
}

// WatchChildren calls [zk.Session.WatchChildren] if the schema allows watching
// path.
func (s *SchemaSession) WatchChildren(ctx context.Context, path string) iter.Seq2[[]string, error] {
	if err := s.reads(path, true); err != nil {
		return func(yield func([]string, error) bool) { yield(nil, err) }
	}
	return s.Session.WatchChildren(ctx, path)
}
