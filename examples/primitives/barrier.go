// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// meet returns once n callers have arrived at dir.
func meet(ctx context.Context, s *zk.Session, dir, name string, n int) error {
	return join(ctx, s, dir+"/arrived/"+name, func(ctx context.Context) error {
		names, _, err := s.Children(ctx, dir+"/arrived")
		if err != nil {
			return err
		}
		if len(names) >= n {
			return ensure(ctx, s, dir+"/open")
		}
		return await(ctx, s, dir+"/open")
	})
}

// ensure creates a persistent znode, unless it exists.
func ensure(ctx context.Context, s *zk.Session, path string) error {
	_, err := s.Create(ctx, path, nil, zk.Persistent|zk.Parents)
	if errors.Is(err, zk.ErrNodeExists) {
		return nil
	}
	return err
}

// await returns once path exists.
func await(ctx context.Context, s *zk.Session, path string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // removes the last watch, which nobody reads
	for {
		_, exists, changed, err := s.ExistsW(ctx, path)
		if exists || err != nil {
			return err
		}
		if _, ok := <-changed; !ok {
			return ctx.Err()
		}
	}
}
