// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// DM-100
func TestNewZnodesGetTheACLOfTheirParent(t *testing.T) {
	digest := func(perm zk.Perm, user string) zk.ACL {
		return zk.ACL{Perm: perm, Scheme: "digest", ID: zk.DigestID(user)}
	}
	const noAdmin = zk.PermAll &^ zk.PermAdmin
	anyone := func(perm zk.Perm) zk.ACL { return zk.ACL{Perm: perm, Scheme: "world", ID: "anyone"} }
	const noDelete = zk.PermAll &^ zk.PermDelete
	rows := map[string]struct {
		acl, child []zk.ACL // child is nil if it is the same
		want       error
	}{
		"/open":           {acl: zk.OpenACL()},
		"/shared":         {acl: []zk.ACL{digest(zk.PermAll, "ann:1"), digest(zk.PermRead, "bob:1")}},
		"/hashes hidden":  {acl: []zk.ACL{digest(noAdmin, "ann:1"), digest(zk.PermAll, "bob:1")}},
		"/wrong password": {acl: []zk.ACL{anyone(zk.PermCreate | zk.PermRead), digest(zk.PermAll, "ann:2")}},
		"/unreadable":     {acl: []zk.ACL{digest(zk.PermCreate, "ann:1"), digest(zk.PermAll, "bob:1")}},
		"/closed":         {acl: []zk.ACL{digest(zk.PermAll, "bob:1")}, want: zk.ErrNoAuth},
		"/nobody deletes": {
			acl:   []zk.ACL{digest(noDelete, "ann:1"), anyone(zk.PermRead)},
			child: []zk.ACL{digest(zk.PermAll, "ann:1"), anyone(zk.PermRead)},
		},
		"/nobody deletes, hidden": {
			acl:   []zk.ACL{digest(zk.PermCreate, "ann:1")},
			child: []zk.ACL{digest(zk.PermCreate|zk.PermDelete, "ann:1")},
		},
	}
	base := zk.Config{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ann:1")}}, SuperDigest: zk.DigestID("super:1")}
	zktest.Run(t, 1, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		super, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("super:1")}}})
		testkit.Must(t, err)
		client, err := c.Client(ctx, "client")
		testkit.Must(t, err)
		for dir, row := range rows {
			_, err := super.Do(ctx, zk.OpCreate(dir, nil, zk.Persistent).WithACL(row.acl...))
			testkit.Must(t, err)
			for name, src := range map[string]zk.SessionSource{"/member": c.Member(0), "/client": client} {
				s, err := src.Session(ctx)
				testkit.Must(t, err)
				_, err = s.WithParentACL().Sub(dir+name).Txn(ctx, // not even the prefix exists
					zk.OpCreate("/a/b", nil, zk.Parents), zk.OpCreate("/own", nil, 0).WithACL(zk.ReadACL()...))
				if !errors.Is(err, row.want) {
					t.Errorf("%s%s: got %v, want %v", dir, name, err, row.want)
				}
				child := row.child
				if child == nil {
					child = row.acl
				}
				for path, want := range map[string][]zk.ACL{"": child, "/a": child, "/a/b": child, "/own": zk.ReadACL()} {
					if row.want != nil {
						want = nil
					}
					if got, _, err := super.GetACL(ctx, dir+name+path); !slices.Equal(got, want) {
						t.Errorf("%s%s%s has %v, %v, want %v", dir, name, path, got, err, want)
					}
				}
			}
		}
	})
}

// ZooKeeper's clients cannot ask for the list of the parent, and neither can a change
// of an ACL (DM-100).
func TestPlaceholderOfTheParentsACLIsNoScheme(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, placeholder := rig.Session(t, ctx, c.Member(0)), zk.ACL{Scheme: "acl of the parent"}
		call := <-s.Listener().Go(ctx, nil, zk.OpCreate("/a", nil, 0).WithACL(placeholder)).Done
		rig.Wants(t, call.Error, zk.ErrInvalidACL)
		_, err := s.SetACL(ctx, "/", []zk.ACL{placeholder}, zk.AnyVersion)
		rig.Wants(t, err, zk.ErrInvalidACL)
	})
}
