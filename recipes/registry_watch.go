// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"
	"slices"

	"github.com/zk/zk"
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
		var list instanceList
		d.follow(ctx, func(changes []Change) bool {
			for _, err := range list.apply(r.decodeListed, changes) {
				if !yield(nil, err) {
					return false
				}
			}
			all := appendInstances[T](nil, list)
			for i := range all {
				all[i] = r.own(all[i])
			}
			return yield(all, nil)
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

// listedInstance is a decoded instance in a list that is sorted by path. It has
// no type parameter, so that the code that keeps such lists is compiled only
// once, and not again for each type of payload.
type listedInstance struct {
	path    string
	of      incarnation
	enabled bool
	in      any // an Instance[T]
}

// instanceDecoder is the decodeListed method of a Registry.
type instanceDecoder func(zk.Znode) (*listedInstance, error)

func (r *Registry[T]) decodeListed(z zk.Znode) (*listedInstance, error) {
	in, err := r.decode(z)
	if err != nil {
		return nil, err
	}
	return &listedInstance{z.Path, incarnationOf(in), in.Enabled, in}, nil
}

// appendInstances appends the instances of list to all. They share their
// payloads with list.
func appendInstances[T any](all []Instance[T], list []*listedInstance) []Instance[T] {
	all = slices.Grow(all, len(list))
	for _, e := range list {
		all = append(all, e.in.(Instance[T]))
	}
	return all
}

// findInstance is like slices.BinarySearch, for a list of instances that is
// sorted by path.
func findInstance(list []*listedInstance, path string) (at int, found bool) {
	return slices.BinarySearchFunc(list, path, func(e *listedInstance, path string) int {
		return zkpath.Compare(e.path, path)
	})
}

// instanceList holds the instances of a service for Registry.Watch, in the
// order of their paths.
type instanceList []*listedInstance

// apply updates the list with the given changes, and decodes only the changed
// znodes. It returns an error for each znode that it cannot decode.
func (l *instanceList) apply(decode instanceDecoder, changes []Change) (bad []error) {
	for _, c := range changes {
		at, found := findInstance(*l, c.Path)
		if found {
			*l = slices.Delete(*l, at, at+1)
		}
		if c.Kind == Removed {
			continue
		}
		if e, err := decode(c.New); err != nil {
			bad = append(bad, err)
		} else {
			*l = slices.Insert(*l, at, e)
		}
	}
	return bad
}
