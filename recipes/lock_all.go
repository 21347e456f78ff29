// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"

	"github.com/zk/zk"
)

// LockAll acquires the locks on several paths: all of them or none. Each is a
// Lock of the default layout, and competes with all its other users. You may
// give the paths in any order, and more than once. LockAll waits for the grace
// of a crashed holder.
//
// One transaction joins all the wait queues. So two calls are in the same order
// in every queue that they share, and never wait for each other, however their
// paths overlap. A program that takes the same locks one by one, and holds some
// while it waits for others, can deadlock with a LockAll as with any other
// holder.
//
// The Held has a znode on each path, and ends as a whole. If one znode is
// deleted, Lost is closed, and the others are deleted too. Path and Guard are
// about the first path in byte order. Put all of [Held.Guards] into a
// transaction. The token is valid for every path: on each, the next holder's is
// higher.
//
// Cost: one write to acquire, one to release, and one wake-up on each path. The
// release takes a few more if the znodes' paths add up to about 500 KiB. While it waits
// it has a goroutine for each path. Errors are those of [Lock.Acquire], and
// [zk.ErrTooLarge] if the paths do not fit into one transaction. On any error,
// nothing is left in any wait queue.
func LockAll(ctx context.Context, src zk.SessionSource, paths ...string) (_ *Held, err error) {
	if len(paths) == 0 {
		return nil, badArgument("lock all", "", "no paths")
	}
	s, err := session(ctx, src, "lock all", paths[0])
	if err != nil {
		return nil, err
	}
	paths = distinct(paths)
	locks, steps := make([]*Lock, len(paths)), make([]zk.Op, len(paths))
	for i, path := range paths {
		if err := zk.ValidPath(path); err != nil {
			return nil, err
		}
		locks[i] = NewLock(s, path)
		steps[i] = locks[i].createOp(s)
	}
	defer endWait(ctx, beginWait(s, paths[0]), &err)
	c, err := createContenderN(ctx, s, len(steps), steps...)
	if err != nil {
		return nil, err
	}
	var r *grant
	if err = awaitAll(ctx, c, locks); err == nil {
		r, err = c.awaitGrant(ctx)
	}
	return c.held(r, err)
}

// awaitAll waits until each znode of c is first in its wait queue. It fails as
// soon as one of them is deleted.
func awaitAll(ctx context.Context, c *contender, locks []*Lock) error {
	waiting, cancel := context.WithCancel(ctx)
	first := make(chan error, 2*len(locks))
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for i, z := range c.znodes() {
		all.Go(func() {
			var releaseOps []zk.Op // stays empty, because these locks have no grace
			err := z.awaitCondition(waiting, locks[i].acquireCondition(waiting, &z, &releaseOps))
			first <- err
			if err == nil { // keep watching for a deletion while the others wait
				first <- z.awaitCondition(waiting, func(context.Context) (bool, wakeup, error) {
					return false, wakeup{}, nil
				})
			}
		})
	}
	for range locks {
		if err := <-first; err != nil {
			return err
		}
	}
	return nil
}
