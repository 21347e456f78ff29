// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// LockAll acquires the locks on several paths, and either gets all of them or
// none. The paths may be given in any order, and duplicates are ignored. Each
// lock is an ordinary [Lock] with the default layout, so LockAll competes with
// every other user of that lock, and waits out the grace period of a crashed
// holder (see [Lock.Grace]).
//
// Two LockAll calls never deadlock with each other, however their paths
// overlap. Each call joins all of its wait queues in one transaction, so the
// two calls are in the same order in every queue that they share. However, code
// that acquires the same locks one at a time, and holds some while it waits for
// others, can deadlock with LockAll just as with any other holder.
//
// LockAll can return the errors of [Lock.Acquire], and [zk.ErrTooLarge] if the
// paths do not fit into one transaction. If it fails, its znodes are removed
// from all wait queues in the background.
//
// # Using the Held
//
// The returned [Held] stands for all the locks together, and has one znode
// under each path. If any of these znodes is deleted, [Held.Lost] is closed and
// the other znodes are deleted too.
//
// [Held.Path] and [Held.Guard] refer only to the path that sorts first in byte
// order, so to protect a transaction, add all of [Held.Guards] to it.
// [Held.Token] is a valid fencing token for every path: the next holder of any
// of the locks gets a higher token.
//
// # Cost
//
// LockAll costs one write to acquire all the locks, and one to release them. If
// the paths of the locks' znodes add up to about 500 KiB or more, the release
// does not fit into one transaction, and is split into a few writes. While
// LockAll waits, it uses one goroutine for each path, and is woken once for
// each path.
func LockAll(ctx context.Context, src zk.SessionSource, paths ...string) (_ *Held, err error) {
	if len(paths) == 0 {
		return nil, fault.BadArgument("lock all", "", "no paths")
	}
	s, err := call.Session(ctx, src, "lock all", paths[0])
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
	c, err := contend.CreateN(ctx, s, len(steps), steps...)
	if err != nil {
		return nil, err
	}
	var r *contend.Grant
	if err = awaitAll(ctx, c, locks); err == nil {
		r, err = c.AwaitGrant(ctx)
	}
	return heldOrRemove(c, r, err)
}

// awaitAll waits until each znode of c is first in its wait queue. It fails as
// soon as any of those znodes is deleted.
func awaitAll(ctx context.Context, c *contend.Contender, locks []*Lock) error {
	waiting, cancel := context.WithCancel(ctx)
	first := make(chan error, 2*len(locks))
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for i, z := range c.Znodes() {
		all.Go(func() {
			var releaseOps []zk.Op // stays empty, because these locks do not set Grace
			a := locks[i].admission(&z)
			err := z.AwaitCondition(waiting, locks[i].acquireCondition(waiting, a, &releaseOps))
			first <- err
			// Once this znode is first in its queue, keep watching it while the
			// other znodes wait, in case it is deleted.
			if err == nil {
				first <- z.AwaitCondition(waiting, func(context.Context) (bool, contend.Wakeup, error) {
					return false, contend.Wakeup{}, nil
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
