// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

type queue struct {
	s   *zk.Session
	dir string
}

func openQueue(ctx context.Context, s *zk.Session, dir string) (queue, error) {
	return queue{s, dir}, ensure(ctx, s, dir)
}

func (q queue) put(ctx context.Context, item []byte) error {
	_, err := q.s.Create(ctx, q.dir+"/item-", item, zk.Sequential)
	return err
}

// take removes the oldest item, and waits if there is none.
func (q queue) take(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		names, _, changed, err := q.s.ChildrenW(ctx, q.dir) // sorted
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			item, _, err := q.s.Get(ctx, q.dir+"/"+name)
			if err == nil {
				err = q.s.Delete(ctx, q.dir+"/"+name, zk.AnyVersion)
			}
			if !errors.Is(err, zk.ErrNoNode) { // otherwise another consumer was quicker
				return item, err
			}
		}
		if _, ok := <-changed; !ok {
			return nil, ctx.Err()
		}
	}
}
