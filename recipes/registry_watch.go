// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"
	"slices"

	"github.com/zk/zk/internal/zkpath"
)

// Watch yields the instances of a service, and yields them again after one has
// come, gone or changed. You only get the newest state. For a znode that is no
// instance it yields a [*DecodeError], once for each time that it was written,
// and continues without it. It stops when ctx is done, or on a read error. It
// stops with the session only if the registry was made with a [*zk.Session].
//
// If an ACL locks the session out later, it yields [zk.ErrNoAuth] and continues.
//
// It decodes only what has changed, but each list is a copy. To follow a large
// service, use [Registry.Changes].
func (r *Registry[T]) Watch(ctx context.Context, service string) iter.Seq2[[]Instance[T], error] {
	return func(yield func([]Instance[T], error) bool) {
		d, err := r.openService(ctx, service)
		if err != nil {
			yield(nil, err)
			return
		}
		defer d.close()
		var list instanceList[T]
		d.follow(ctx, func(changes []Change) bool {
			for _, err := range list.apply(r, changes) {
				if !yield(nil, err) {
					return false
				}
			}
			return yield(list.copies(), nil)
		}, func(err error) bool { return yield(nil, err) })
	}
}

func (r *Registry[T]) openService(ctx context.Context, service string) (*directory, error) {
	dir, err := r.serviceDir(service)
	if err != nil {
		return nil, err
	}
	return followDirectory(ctx, r.Session, "watch service", dir)
}

// InstanceChange says that an instance has come, changed or gone.
type InstanceChange[T any] struct {
	Kind     ChangeKind  // Added, Updated or Removed
	Path     string      // of its znode, which tells apart instances with one ID
	Old, New Instance[T] // Old is zero for Added, and New for Removed
}

// Changes first yields the instances of a service as Added, and then each
// change, as [Cache.Changes] does. A change costs the same however many instances
// there are. An instance that is overwritten with something else is Removed.
// Errors, and when it stops, are as for [Registry.Watch].
func (r *Registry[T]) Changes(ctx context.Context, service string) iter.Seq2[InstanceChange[T], error] {
	return func(yield func(InstanceChange[T], error) bool) {
		d, err := r.openService(ctx, service)
		if err != nil {
			yield(InstanceChange[T]{}, err)
			return
		}
		defer d.close()
		for c, err := range d.changes(ctx) {
			var change InstanceChange[T]
			if err == nil {
				change, err = r.decodeChange(c)
			}
			if change.Kind != 0 && !yield(change, nil) || err != nil && !yield(InstanceChange[T]{}, err) {
				return
			}
		}
	}
}

// decodeChange converts a znode's change into an instance's. The result has no
// Kind if the znode is an instance neither before nor after. The error says why
// the new data cannot be decoded.
func (r *Registry[T]) decodeChange(c Change) (change InstanceChange[T], err error) {
	change.Path = c.Path
	if c.Kind != Added {
		if old, err := r.decode(c.Old); err == nil {
			change.Kind, change.Old = Removed, old
		}
	}
	if c.Kind == Removed {
		return change, nil
	}
	in, err := r.decode(c.New)
	switch {
	case err != nil:
	case change.Kind == Removed:
		change.Kind, change.New = Updated, in
	default:
		change.Kind, change.New = Added, in
	}
	return change, err
}

// instanceList has the instances in a service's directory. The zero value
// is empty.
type instanceList[T any] struct {
	entries []*listedInstance[T] // in the order of their paths
}

type listedInstance[T any] struct {
	path string
	in   Instance[T]
}

// findInstance is slices.BinarySearch by path.
func findInstance[T any](list []*listedInstance[T], path string) (at int, found bool) {
	return slices.BinarySearchFunc(list, path, func(e *listedInstance[T], path string) int {
		return zkpath.Compare(e.path, path)
	})
}

// apply makes the changes, and decodes only their znodes. bad
// has an error for each znode that it cannot decode.
func (l *instanceList[T]) apply(r *Registry[T], changes []Change) (bad []error) {
	for _, c := range changes {
		at, found := findInstance(l.entries, c.Path)
		if found {
			l.entries = slices.Delete(l.entries, at, at+1)
		}
		if c.Kind == Removed {
			continue
		}
		if in, err := r.decode(c.New); err != nil {
			bad = append(bad, err)
		} else {
			l.entries = slices.Insert(l.entries, at, &listedInstance[T]{c.Path, in})
		}
	}
	return bad
}

// copies returns the instances for a caller to keep.
func (l *instanceList[T]) copies() (all []Instance[T]) {
	all = slices.Grow(all, len(l.entries))
	for _, e := range l.entries {
		all = append(all, e.in.own())
	}
	return all
}
