// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
)

// Create creates a znode without data.
func Create(t *testing.T, ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) zk.Znode {
	t.Helper()
	z, err := s.Create(ctx, path, nil, mode)
	testkit.Must(t, err)
	return z
}

// Auth returns the credentials cred of a scheme.
func Auth(scheme, cred string) zk.Auth { return zk.Auth{Scheme: scheme, Cred: []byte(cred)} }

// DoAll applies each operation as a write of its own.
func DoAll(t *testing.T, ctx context.Context, s *zk.Session, ops ...zk.Op) {
	t.Helper()
	for _, o := range ops {
		_, err := s.Do(ctx, o)
		testkit.Must(t, err)
	}
}

// OpCreate creates a persistent znode without data.
func OpCreate(path string) zk.Op { return zk.OpCreate(path, nil, zk.Persistent) }

// OpSet empties a znode of any version.
func OpSet(path string) zk.Op { return zk.OpSet(path, nil, zk.AnyVersion) }

// OpDelete deletes a znode of any version.
func OpDelete(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }

// CreateWithACL creates a znode with that ACL.
func CreateWithACL(t *testing.T, ctx context.Context, s *zk.Session, path string, acl ...zk.ACL) {
	t.Helper()
	_, err := s.Do(ctx, zk.OpCreate(path, []byte("data"), zk.Persistent).WithACL(acl...))
	testkit.Must(t, err)
}

// World grants p to everyone.
func World(p zk.Perm) zk.ACL { return zk.ACL{Perm: p, Scheme: "world", ID: "anyone"} }

// Pattern returns data in which a lost, repeated or misplaced part shows.
func Pattern(size int) (data []byte) {
	for i := 0; len(data) < size; i++ {
		data = fmt.Append(data, i, " ")
	}
	return data[:size]
}
