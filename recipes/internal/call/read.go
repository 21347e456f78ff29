// SPDX-License-Identifier: Apache-2.0

package call

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// ForEachSequential calls fn for each child of dir that has a sequence number,
// in the order of those numbers, until fn returns false. A missing dir is
// treated as empty.
func ForEachSequential(ctx context.Context, s *zk.Session, dir string, fn func(z zk.Znode) bool) error {
	return ForEachSequentialAfter(ctx, s, dir, "", fn)
}

// ForEachSequentialAfter is like ForEachSequential, but visits only the
// children that follow the child named by the argument after.
func ForEachSequentialAfter(ctx context.Context, s *zk.Session, dir, after string, fn func(z zk.Znode) bool) error {
	for z, err := range s.SequentialAfter(ctx, dir, after) {
		if fault.NoNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if !fn(z) {
			return nil
		}
	}
	return nil
}

// CheckStrays keeps a caller from waiting forever for room in dir. The children
// argument is the number of children that dir has now, and the caller is
// waiting for that number to drop to limit or below. That cannot happen if more
// than limit of the children will never be deleted, so CheckStrays returns
// ErrMismatch in that case.
func CheckStrays(
	ctx context.Context, s *zk.Session, dir string, children, limit int, stays func(name string) bool,
) error {
	// stays reports whether the named child will never be deleted.
	goes := children - limit // there is room once this many are deleted
	for name, err := range s.ChildrenSeq(ctx, dir, "") {
		if fault.NoNode(err) {
			break
		}
		if err != nil {
			return err
		}
		if !stays(name) {
			goes--
		} else if limit > 0 {
			limit--
		} else {
			return fmt.Errorf("%w: %s is full of persistent znodes that must be deleted, such as %s",
				fault.ErrMismatch, dir, name)
		}
		if goes <= 0 {
			break
		}
	}
	return nil
}

// ReadChildren returns the children of dir with their data, sorted by name in
// byte order. All children are read from one consistent snapshot. Children that
// the session is not allowed to read are omitted, and a missing dir is treated
// as empty.
func ReadChildren(ctx context.Context, s *zk.Session, dir string) (list []zk.Znode, err error) {
	err = InView(ctx, s, func(v *zk.View) error {
		list = nil
		return subtree.EachChild(v, dir, func(name string) error {
			z, err := v.Get(zkpath.Join(dir, name))
			if err == nil {
				list = append(list, z)
			} else if fault.NoAuth(err) {
				return nil
			}
			return err
		})
	})
	return list, fault.PreferContextError(ctx, err)
}

// InView calls fn with a consistent View of the tree, like Session.View. If the
// View expires before fn has finished, as happens when a client moves to
// another member, InView calls fn again with a newer View.
func InView(ctx context.Context, s *zk.Session, fn func(*zk.View) error, opt ...zk.ReadOption) error {
	for attempt := 0; ; attempt++ {
		err := s.View(ctx, fn, opt...)
		if !errors.Is(err, zk.ErrViewExpired) {
			return err
		}
		if err := AwaitNextView(ctx, err, attempt); err != nil {
			return err
		}
	}
}

// AwaitNextView backs off before the caller retries a View that has expired
// with the given error. The delay gives a member that is short of memory time
// to recover. There is no delay if the View expired because the client is
// moving to another member, since the next View waits for the connection
// anyway.
func AwaitNextView(ctx context.Context, expired error, attempt int) error {
	if errors.Is(expired, zk.ErrUnavailable) {
		return nil
	}
	return Backoff{Base: 2 * time.Millisecond, Max: 200 * time.Millisecond}.Wait(ctx, attempt)
}

// SubtreePaths returns the paths of root and all of its descendants, as
// Session.Walk yields them.
func SubtreePaths(ctx context.Context, s *zk.Session, root string) (paths []string, err error) {
	err = InView(ctx, s, func(v *zk.View) error {
		paths = nil
		for z, err := range v.Walk(root) {
			if err == nil {
				err = fault.CheckContext(ctx, "walk", root)
			}
			if err != nil {
				return err
			}
			paths = append(paths, z.Path)
		}
		return nil
	})
	return paths, err
}
