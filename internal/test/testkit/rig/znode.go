// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
)

// Create creates a znode without data.
func Create(t *testing.T, ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) zk.Znode {
	t.Helper()
	z, err := s.Create(ctx, path, nil, mode)
	testkit.Must(t, err)
	return z
}

// Auth returns a zk.Auth with the given scheme and credentials.
func Auth(scheme, cred string) zk.Auth { return zk.Auth{Scheme: scheme, Cred: []byte(cred)} }

// DoAll applies the operations in order, each as a separate write.
func DoAll(t *testing.T, ctx context.Context, s *zk.Session, ops ...zk.Op) {
	t.Helper()
	for _, o := range ops {
		_, err := s.Do(ctx, o)
		testkit.Must(t, err)
	}
}

// OpCreate returns an operation that creates a persistent znode without data.
func OpCreate(path string) zk.Op { return zk.OpCreate(path, nil, zk.Persistent) }

// OpSet returns an operation that clears a znode's data, whatever its version.
func OpSet(path string) zk.Op { return zk.OpSet(path, nil, zk.AnyVersion) }

// OpDelete returns an operation that deletes a znode, whatever its version.
func OpDelete(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }

// CreateWithACL creates a persistent znode with the given ACL and the data
// "data".
func CreateWithACL(t *testing.T, ctx context.Context, s *zk.Session, path string, acl ...zk.ACL) {
	t.Helper()
	_, err := s.Do(ctx, zk.OpCreate(path, []byte("data"), zk.Persistent).WithACL(acl...))
	testkit.Must(t, err)
}

// World returns an ACL entry that grants the permissions p to everyone.
func World(p zk.Perm) zk.ACL { return zk.ACL{Perm: p, Scheme: "world", ID: "anyone"} }

// Pattern returns size bytes of test data that consist of increasing numbers,
// so that a comparison detects any part that was lost, repeated or misplaced.
func Pattern(size int) (data []byte) {
	for i := 0; len(data) < size; i++ {
		data = fmt.Append(data, i, " ")
	}
	return data[:size]
}
