// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// inView is Session.View, but calls fn again with a newer View if one ends early,
// as it does when a client moves to another member.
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

// awaitNextView pauses after a View has ended with expired, so that a member
// that is short of memory recovers. After a move there is no need: the next
// View waits for the connection.
func awaitNextView(ctx context.Context, expired error, attempt int) error {
	if errors.Is(expired, zk.ErrUnavailable) {
		return nil
	}
	return conflictBackoff.Wait(ctx, attempt)
}

// subtreePaths returns the paths that Session.Walk yields.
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
