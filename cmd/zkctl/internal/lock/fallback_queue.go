// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/wire"
)

// enqueue creates this session's znode in the wait queue of the lock at path.
// It returns the znode's path and the fencing token. If the outcome of the
// create is unknown, enqueue looks for the znode by its unique name before
// trying again.
func enqueue(ctx context.Context, c *tree.Client, path string) (me string, token zk.Zxid, err error) {
	unique := layout.Lock.CuratorPrefix(tree.UUID())
	err = c.WithTimeout(ctx, func(ctx context.Context) error {
		// If the ACL cannot be copied, use only an existing directory. Its ACL
		// decides who may take or break the lock, so the contender can be open.
		acl, hidden := c.InheritedACL(ctx, path)
		if errors.Is(hidden, zk.ErrNoAuth) {
			acl = zk.OpenACL()
		} else if hidden != nil {
			return hidden
		}
		contender := wire.OpCreate(zkpath.Join(path, unique), holderData(), zk.Ephemeral|zk.Sequential).WithACL(acl...)
		for {
			r, err := c.Do(ctx, contender)
			e, _ := errors.AsType[*zk.Error](err)
			switch {
			case err == nil:
				me = r.Path
			case errors.Is(err, zk.ErrNoNode) && hidden != nil:
				return fmt.Errorf("%w, or first create %s with an ACL of its own", hidden, path)
			case errors.Is(err, zk.ErrNoNode):
				if err := createDir(ctx, c, path, acl); err != nil {
					return err
				}
				continue
			case e != nil && e.MaybeApplied && ctx.Err() == nil:
				names, _, err := c.Children(ctx, path)
				if err != nil {
					return err
				}
				i := slices.IndexFunc(names, func(n string) bool { return strings.HasPrefix(n, unique) })
				if i < 0 {
					continue
				}
				me = zkpath.Join(path, names[i])
			default:
				return err
			}
			st, ok, err := c.Exists(ctx, me)
			if err == nil && !ok {
				err = zk.ErrSessionExpired
			}
			token = st.Czxid
			return err
		}
	})
	return me, token, err
}

// createDir creates the lock's directory at path and its parents, as far as they
// are missing.
func createDir(ctx context.Context, c *tree.Client, path string, acl []zk.ACL) error {
	if err := tree.CreateParents(ctx, c, path, acl); err != nil {
		return err
	}
	mode := zk.Container
	if c.Legacy {
		mode = zk.Persistent
	}
	if _, err := c.Do(ctx, wire.OpCreate(path, nil, mode).WithACL(acl...)); !errors.Is(err, zk.ErrNodeExists) {
		return err
	}
	return nil
}

// awaitFirst waits until the caller's znode, whose path is the argument me, is
// first in the lock's wait queue. It watches only the znode directly ahead of
// the caller's, so that releasing the lock wakes only one waiter. If the
// argument try is true, it returns errHeld instead of waiting.
func awaitFirst(ctx context.Context, c *tree.Client, path, me string, try bool) error {
	name := zkpath.Base(me)
	mine := place(name)
	if mine < 0 { // ZooKeeper's counter has overflowed
		return fmt.Errorf("%s has no valid sequence number: delete %s, so that the numbers start again", me, path)
	}
	for {
		names, _, err := c.Children(ctx, path)
		if err != nil {
			return explainTimeout(ctx, err)
		}
		if !slices.Contains(names, name) {
			return errDeleted
		}
		before := slices.DeleteFunc(names, func(n string) bool { return place(n) < 0 || place(n) >= mine })
		if len(before) == 0 {
			return nil
		}
		last := slices.MaxFunc(before, func(a, b string) int { return cmp.Compare(place(a), place(b)) })
		st, ok, gone, err := c.ExistsW(ctx, zkpath.Join(path, last))
		switch {
		case err != nil:
			return explainTimeout(ctx, err)
		case !ok:
			continue
		case st.EphemeralOwner == 0:
			return strayError(zkpath.Join(path, last))
		case try:
			return errHeld
		}
		select {
		case ev := <-gone:
			if ev.Type == zk.EventSession {
				return c.Err()
			}
		case <-ctx.Done():
			return explainTimeout(ctx, context.Cause(ctx))
		}
	}
}

// place returns a contender's place in the wait queue, or -1 if name is not a
// contender. Like recipes.Lock, it counts the readers and writers of a
// read-write lock, and the candidates of an election, as contenders.
func place(name string) int64 {
	if layout.Read.Contends(name) || layout.Write.Contends(name) || layout.Latch.Contends(name) {
		n, _ := zk.Sequence(name)
		return n
	}
	return layout.LockNumber(name)
}
