// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// DM-100
func TestGrantBelowClosedZnodeIsClosed(t *testing.T) {
	ctx, m, stranger := single(t, zk.Config{})
	alice := rig.Auth("sasl", "alice")
	own := rig.SessionAs(t, ctx, m, alice)
	h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
		return Caller{Access: Write, Auth: []zk.Auth{alice}}, nil
	}}
	for _, perm := range []zk.Perm{zk.PermAll, zk.PermCreate | zk.PermRead, zk.PermCreate} {
		root := "/" + perm.String()
		rig.CreateWithACL(t, ctx, own, root, zk.ACL{Perm: perm, Scheme: "sasl", ID: "alice"}, zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "root"})
		for _, kind := range []string{"locks", "elections"} {
			parent := root + "/" + kind
			dir := parent + "/payout"
			at := "/api/v1/" + kind + dir
			grant := as[grantJSON](t, ask(h, "POST", at, "").wants(t, 200, ""))
			names, _, err := own.Children(ctx, dir)
			must(t, err)
			for _, path := range []string{parent, dir, dir + "/" + names[0]} {
				_, _, read := stranger.Get(ctx, path)
				if err := stranger.Delete(ctx, path, zk.AnyVersion); !errors.Is(err, zk.ErrNoAuth) || !errors.Is(read, zk.ErrNoAuth) {
					t.Fatalf("a stranger reads and deletes %s: got %v and %v, want ErrNoAuth", path, read, err)
				}
			}
			ask(h, "PUT", at, "", "Zk-Lock", grant.Lock).wants(t, 200, "")
			ask(h, "DELETE", at, "", "Zk-Lock", grant.Lock).wants(t, 204, "")

			// A program shares the directory, and releases without closing its session.
			held, err := recipes.NewLock(own, dir).TryAcquire(ctx)
			must(t, err)
			must(t, held.Release(ctx))
		}
	}
}

func TestDistantMemberGrantsFreeLockWithoutWait(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		c.Network().Latency(80*time.Millisecond, 80*time.Millisecond)
		h := &Handler{Member: c.Member((leader + 1) % 3), Auth: Local(Write)}
		ask(h, "POST", "/api/v1/locks/report", "").wants(t, 200, "")
	})
}
