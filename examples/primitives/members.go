// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// join creates an ephemeral znode at path, and keeps it for as long as the
// given function runs. If ctx is done or the znode may be gone, join cancels
// the function's context, and returns the reason.
func join(ctx context.Context, s *zk.Session, path string, work func(context.Context) error) (err error) {
	z, err := s.Create(ctx, path, nil, zk.Ephemeral|zk.Parents)
	if err == nil || zk.MaybeApplied(err) {
		defer func() { err = errors.Join(err, leave(s, path)) }()
	}
	if err != nil {
		return err
	}
	listed, cancel, err := s.ContextWhile(ctx, path, zk.Token(z.Stat.Czxid))
	if err != nil {
		return err
	}
	defer cancel()
	return errors.Join(work(listed), context.Cause(listed))
}

// leave deletes the znode at path. During an outage it stops waiting for the
// result, and the deletion continues in the background.
func leave(s *zk.Session, path string) error {
	lease, deleted := s.Context(), make(chan error, 1)
	go func() { deleted <- s.Delete(context.Background(), path, zk.AnyVersion) }()
	select {
	case err := <-deleted:
		return err
	case <-lease.Done():
		return context.Cause(lease)
	}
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
