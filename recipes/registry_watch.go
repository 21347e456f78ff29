// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"
	"slices"

	"github.com/zk/zk/internal/util/zkpath"
)

// Watch yields the instances of a service, and yields the list again whenever
// an instance is added, removed or changed. A slow consumer gets only the
// newest list.
//
// Watch continues after yielding these errors:
//
//   - Watch yields a [*DecodeError] for a znode that cannot be decoded as an
//     instance, once for each write to that znode. The znode is left out of the
//     list.
//   - It yields [zk.ErrNoAuth] if an ACL denies the session read access after
//     the first read.
//
// Any read error other than these two (a *DecodeError, or zk.ErrNoAuth after
// the first read) ends the sequence. The sequence also ends when ctx is done.
// If the registry was created with a [*zk.Session], the sequence ends when that
// session ends. Otherwise Watch continues on a new session.
//
// Watch decodes only the znodes that have changed, but it copies the whole list
// each time. For a large service, use [Registry.Changes] instead.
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

// InstanceChange reports that an instance was added, updated or removed.
type InstanceChange[T any] struct {
	Kind     ChangeKind  // Added, Updated or Removed
	Path     string      // the instance's znode, which distinguishes instances that share an ID
	Old, New Instance[T] // Old is zero for Added, and New for Removed
}

// Changes first yields every instance of a service as [Added], and then yields
// each change, in the same way as [Cache.Changes]. The cost of a change does
// not depend on the number of instances. If an instance's znode is overwritten
// with data that is not an instance, the instance is reported as [Removed].
//
// Changes yields the same errors as [Registry.Watch], and ends in the same
// cases.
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

// decodeChange converts a change to a znode into a change to an instance. The
// result's Kind is zero if the znode held a valid instance neither before nor
// after the change. The error is set if the znode's new data cannot be decoded.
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

// instanceList holds the decoded instances of a service for Registry.Watch. The
// zero value is an empty list.
type instanceList[T any] struct {
	entries []*listedInstance[T] // in the order of their paths
}

type listedInstance[T any] struct {
	path string
	in   Instance[T]
}

// findInstance is like slices.BinarySearch, for a list of instances that is
// sorted by path.
func findInstance[T any](list []*listedInstance[T], path string) (at int, found bool) {
	return slices.BinarySearchFunc(list, path, func(e *listedInstance[T], path string) int {
		return zkpath.Compare(e.path, path)
	})
}

// apply updates the list with the given changes, and decodes only the changed
// znodes. It returns an error for each znode that it cannot decode.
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

// copies returns deep copies of the instances, which the caller may keep and
// modify.
func (l *instanceList[T]) copies() (all []Instance[T]) {
	all = slices.Grow(all, len(l.entries))
	for _, e := range l.entries {
		all = append(all, e.in.own())
	}
	return all
}
