// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// join keeps an ephemeral znode at path while work runs.
func join(ctx context.Context, s *zk.Session, path string, work func() error) (err error) {
	_, err = s.Create(ctx, path, nil, zk.Ephemeral|zk.Parents)
	if err == nil || zk.MaybeApplied(err) {
		defer func() {
			cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout())
			defer cancel()
			err = errors.Join(err, s.Delete(cleanup, path, zk.AnyVersion))
		}()
	}
	if err != nil {
		return err
	}
	return work()
}

// follow calls show with the names below dir, now and after each change.
func follow(ctx context.Context, s *zk.Session, dir string, show func([]string)) error {
	w, err := s.Watch(ctx, dir, zk.WatchNode) // dir need not exist
	if err != nil {
		return err
	}
	defer w.Close()
	for {
		names, _, err := s.Children(ctx, dir)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		show(names)
		if _, ok := <-w.Events(); !ok {
			return w.Err()
		}
	}
}
