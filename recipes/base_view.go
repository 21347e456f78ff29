// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// inView calls fn with a consistent View of the tree, like Session.View. If the
// View expires before fn has finished, as happens when a client moves to
// another member, inView calls fn again with a newer View.
func inView(ctx context.Context, s *zk.Session, fn func(*zk.View) error, opt ...zk.ReadOption) error {
	for attempt := 0; ; attempt++ {
		err := s.View(ctx, fn, opt...)
		if !errors.Is(err, zk.ErrViewExpired) {
			return err
		}
		if err := awaitNextView(ctx, err, attempt); err != nil {
			return err
		}
	}
}

// awaitNextView backs off before the caller retries a View that has expired
// with the given error. The delay gives a member that is short of memory time
// to recover. There is no delay if the View expired because the client is
// moving to another member, since the next View waits for the connection
// anyway.
func awaitNextView(ctx context.Context, expired error, attempt int) error {
	if errors.Is(expired, zk.ErrUnavailable) {
		return nil
	}
	return conflictBackoff.Wait(ctx, attempt)
}

// subtreePaths returns the paths of root and all of its descendants, as
// Session.Walk yields them.
func subtreePaths(ctx context.Context, s *zk.Session, root string) (paths []string, err error) {
	err = inView(ctx, s, func(v *zk.View) error {
		paths = nil
		for z, err := range v.Walk(root) {
			if err == nil {
				err = checkContext(ctx, "walk", root)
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
