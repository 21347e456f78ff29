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

// CreateParents creates the missing ancestors of path, as persistent znodes
// with the given ACL.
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

// InheritedACL returns the ACL for the znodes that zkctl creates on its own
// inside dir, and for dir itself if it does not exist. The ACL is derived from
// that of dir, or of its nearest existing ancestor, by the rule of
// session.Share. A member does the same for layout.ACLForLock, but over
// ZooKeeper's protocol the client has to compute the ACL itself.
//
// If the session may not read the existing ACL in full, InheritedACL returns
// the open ACL, because a partial copy would lock other users out. In that case
// it also warns the user if dir does not exist.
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
