// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/zktest"
)

// DM-100
func TestNewZnodesGetTheACLOfTheirParent(t *testing.T) {
	digest := func(perm zk.Perm, user string) zk.ACL {
		return zk.ACL{Perm: perm, Scheme: "digest", ID: zk.DigestID(user)}
	}
	const noAdmin = zk.PermAll &^ zk.PermAdmin
	rows := map[string]struct {
		acl  []zk.ACL
		want error
	}{
		"/open":            {zk.OpenACL(), nil},
		"/shared":          {[]zk.ACL{digest(zk.PermAll, "ann:1"), digest(zk.PermRead, "bob:1")}, nil},
		"/own hash hidden": {[]zk.ACL{digest(noAdmin, "ann:1"), {Perm: zk.PermRead, Scheme: "ip", ID: "10.0.0.1"}}, nil},
		"/other hidden":    {[]zk.ACL{digest(noAdmin, "ann:1"), digest(zk.PermAll, "bob:1")}, zk.ErrNoAuth},
		"/two passwords":   {[]zk.ACL{digest(noAdmin, "ann:1"), digest(zk.PermAll, "ann:2")}, zk.ErrNoAuth},
		"/unreadable":      {[]zk.ACL{digest(zk.PermCreate, "ann:1")}, zk.ErrNoAuth},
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
				for path, want := range map[string][]zk.ACL{"": row.acl, "/a": row.acl, "/a/b": row.acl, "/own": zk.ReadACL()} {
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
