// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"context"
	"errors"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/wire"
)

// CreateParents creates the persistent znodes above path that are missing.
func CreateParents(ctx context.Context, c *Client, path string, acl []zk.ACL) error {
	for i := 1; i < len(path); i++ {
		if path[i] != '/' {
			continue
		}
		_, err := c.Do(ctx, wire.OpCreate(path[:i], nil, zk.Persistent).WithACL(acl...))
		if err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
	return nil
}

// InheritedACL returns the list for the znodes that zkctl adds in dir, and for dir if that
// is missing. It is layout.ACLForLock for ZooKeeper's protocol, with the rule of session.Share.
//
// That protocol cannot copy a list that the session may not read in full, and a part of it
// would lock other users out. The result is then the open list, with a warning if dir is
// missing.
func (c *Client) InheritedACL(ctx context.Context, dir string) ([]zk.ACL, error) {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout)
	defer cancel()
	from := dir
	acl, _, err := c.GetACL(ctx, from)
	for errors.Is(err, zk.ErrNoNode) && from != "/" {
		from = zkpath.Parent(from)
		acl, _, err = c.GetACL(ctx, from)
	}
	switch {
	case errors.Is(err, zk.ErrNoNode): // the chroot is missing
		return zk.OpenACL(), nil
	case errors.Is(err, zk.ErrNoAuth) || layout.HidesHashes(acl):
		if from != dir && c.Notef != nil {
			c.Notef("%s will be open to all: copying the ACL of %s needs the permission a(dmin) there", dir, from)
		}
		return zk.OpenACL(), nil
	case err != nil:
		return nil, err
	}
	creators := zk.PermAll
	if slices.ContainsFunc(acl, func(a zk.ACL) bool { return a.Scheme == "digest" }) {
		creators &^= zk.PermAdmin
	}
	for i, a := range acl {
		if a.Perm&zk.PermCreate != 0 {
			acl[i].Perm |= creators
		}
	}
	return acl, nil
}
