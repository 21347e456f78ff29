// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
)

// inheriting returns a handle to s whose new znodes inherit their parent's ACL
// by the rule of layout.DefaultACL, unless they are given an ACL of their own.
//
// The member reads the parent's ACL from its own replica. inheriting brings
// that replica up to date first, because the parent may just have been created
// or protected through another member.
func inheriting(ctx context.Context, s *zk.Session) (*zk.Session, error) {
	if err := s.Sync(ctx); err != nil {
		return nil, err
	}
	return s.WithACL(zk.ACL{Scheme: layout.ACLByDefault}), nil
}

// hasInherited reports whether the znode at path has an ACL other than
// zk.OpenACL. Call it just after creating the znode with a session that the
// function inheriting has returned.
func hasInherited(ctx context.Context, s *zk.Session, path string) bool {
	acl, _, err := s.GetACL(ctx, path)
	return errors.Is(err, zk.ErrNoAuth) || err == nil && !slices.Equal(acl, zk.OpenACL())
}
